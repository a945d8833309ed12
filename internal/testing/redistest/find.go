package redistest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	binEnv = "DISTMUTEX_REDIS_BIN"

	// binCache is where scripts/servers.sh puts executables, below the user's cache folder. The 1
	// in the path is the version of the folder's layout.
	binCache = "distmutex/servers-1/bin"
)

// inventory lists the servers that were found. The search runs once per process.
type inventory struct {
	bins  map[Flavour]string // executables
	notes []string           // why other candidates can't be used
}

var foundServers = sync.OnceValue(func() *inventory {
	inv := &inventory{bins: map[Flavour]string{}}
	if dir := os.Getenv(binEnv); dir != "" {
		inv.scanDir(dir)
		return inv
	}
	if dir, err := os.UserCacheDir(); err == nil {
		inv.scanDir(filepath.Join(dir, filepath.FromSlash(binCache)))
	}
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		inv.scanDir(dir)
	}
	return inv
})

func (inv *inventory) has(f Flavour) bool { return inv.bins[f] != "" }

func (inv *inventory) String() string {
	have := slices.Sorted(maps.Keys(inv.bins))
	s := fmt.Sprintf("found %v", have)
	if len(inv.notes) > 0 {
		s += " (" + strings.Join(inv.notes, "; ") + ")"
	}
	return s + "; scripts/servers.sh fetches all where Debian's packages can be had"
}

// scanDir adds the server executables in dir to the inventory, identifying each by the version that
// it reports. If a flavour already has an executable, scanDir keeps the earlier one.
func (inv *inventory) scanDir(dir string) {
	for _, pattern := range []string{"redis*-server", "valkey*-server"} {
		// Glob fails only if dir is a bad pattern. Treat such a folder as empty.
		paths, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, path := range paths {
			f, err := flavourOfBinary(path)
			if err != nil {
				inv.notes = append(inv.notes, err.Error())
			} else if inv.bins[f] == "" {
				inv.bins[f] = path
			}
		}
	}
}

var versionLine = regexp.MustCompile(`(Redis|Valkey) server v=(\d+)\.(\d+)`)

func flavourOfBinary(path string) (Flavour, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, path, "--version").CombinedOutput()
	m := versionLine.FindSubmatch(out)
	if m == nil {
		return "", fmt.Errorf("%s does not run: %w", path, cmp.Or(err, fmt.Errorf("it says %q", out)))
	}
	f := flavourOf(string(m[1]), string(m[2])+"."+string(m[3]))
	if f == "" {
		return "", fmt.Errorf("%s is %s %s.%s, which no flavour fits", path, m[1], m[2], m[3])
	}
	return f, nil
}

// flavourOf returns the flavour of a product and its version, or "" if none fits.
func flavourOf(product, version string) Flavour {
	parts := strings.SplitN(version+".0", ".", 3)
	major, _ := strconv.Atoi(parts[0])
	minor, _ := strconv.Atoi(parts[1])
	switch {
	case strings.EqualFold(product, "valkey") && major >= 9:
		return Valkey9
	case !strings.EqualFold(product, "redis"):
		return ""
	case major == 7:
		return Redis7
	case major == 8 && minor >= 4, major > 8:
		return Redis8
	}
	return ""
}
