package backends

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// The environment variables that configure the backend.
const (
	BackendVariable  = "DMUTEX_BACKEND"
	PasswordVariable = "DMUTEX_PASSWORD"
	MoveToVariable   = "DMUTEX_MOVE_TO"
)

// Flags contains the command-line flags that configure the backend.
type Flags struct {
	URLs   []string // one for each node of a quorum
	Config string   // the path of a config file
	Local  bool     // file locks in a folder of the user
	MoveTo []string // the URLs of the new store during a move, or the path of its config file

	PasswordFile      string
	CACert, Cert, Key string // paths of PEM files
}

// settings contains the backend's settings from one source, such as a config file.
type settings struct {
	urls, moveTo           []setting
	password, passwordFile setting
	caCert, cert, key      setting
	dir                    string // relative paths start here
}

// Resolve returns the configuration from the flags, or else from the environment, or else from a
// config file. There is no default backend: if dmutex fell back to local locks, a job meant for one
// host would run on every host. Resolve calls warn if it ignores a config file that the user may
// have meant.
func (f Flags) Resolve(warn func(string)) (Config, error) {
	s, err := f.readFirstSource(warn)
	if err != nil {
		return Config{}, err
	}
	s.caCert = cmp.Or(flagSetting("--cacert", f.CACert), s.caCert)
	s.cert = cmp.Or(flagSetting("--cert", f.Cert), s.cert)
	s.key = cmp.Or(flagSetting("--key", f.Key), s.key)
	// Passwords have the same precedence as URLs: a flag, the --config file, the environment, a
	// default file.
	inFile := s.password.value != "" || s.passwordFile.value != ""
	switch password := os.Getenv(PasswordVariable); {
	case f.PasswordFile != "":
		s.passwordFile = flagSetting("--password-file", f.PasswordFile)
	case password != "" && (f.Config == "" || !inFile):
		s.password, s.passwordFile = setting{strings.TrimRight(password, "\r\n"), PasswordVariable}, setting{}
	}
	c, err := s.config()
	if err != nil {
		return c, err
	}
	to, err := f.moveToSettings(s)
	if err != nil || len(to) == 0 {
		return c, err
	}
	if !slices.Equal(to, s.moveTo) {
		s.dir = "" // the new store's URLs are not from the config file
	}
	next, err := resolveDestination(to, s.dir)
	c.moveTo = &next
	return c, err
}

// config reads the files that s names, and checks the settings of one store.
func (s settings) config() (Config, error) {
	c, err := newConfig(s.urls)
	if err != nil {
		return c, err
	}
	if unused := cmp.Or(s.caCert, s.cert, s.key); unused.value != "" && !c.kind.takesCertificates {
		return c, configErrorf(unused.origin, "%s has no use for certificates", c.kind.prefix())
	}
	if s.passwordFile.value != "" && !c.kind.takesPassword {
		return c, configErrorf(s.passwordFile.origin, "%s has no use for passwords", c.kind.prefix())
	}
	if c.certs, err = loadCertificates(pemFile{setting: s.caCert}, pemFile{setting: s.cert}, pemFile{setting: s.key}); err != nil {
		return c, err
	}
	if c.password, err = s.loadPassword(); err != nil {
		return c, err
	}
	c.passwordHint = c.describeOddPassword(cmp.Or(s.passwordFile.value, s.password.origin))
	c.dir = s.dir
	c.target, err = c.kind.parse(c)
	return c, err
}

// flagSetting returns the zero setting if value is empty, so that cmp.Or passes over it.
func flagSetting(name, value string) setting {
	if value == "" {
		return setting{}
	}
	return setting{value, name}
}

func variableSetting(name string) setting { return flagSetting(name, os.Getenv(name)) }

// readFirstSource returns the settings of the first source that names a backend. It does not merge
// sources, so the password in a config file is never sent to servers that were named elsewhere.
func (f Flags) readFirstSource(warn func(string)) (settings, error) {
	switch variable := os.Getenv(BackendVariable); {
	case f.Local && (len(f.URLs) > 0 || f.Config != ""), len(f.URLs) > 0 && f.Config != "":
		return settings{}, errors.New("--local, --backend and --config are three ways to say where the locks are: choose one")
	case f.Local:
		home, _, err := homeDir()
		if err != nil {
			return settings{}, configErrorf("--local", "%v (or name a folder: --backend file:///path)", err)
		}
		return settings{urls: []setting{{folderURL(filepath.Join(home, ".local", "state", "dmutex")), "--local"}}}, nil
	case len(f.URLs) > 0:
		urls := splitURLLists(f.URLs)
		if slices.ContainsFunc(urls, hasPassword) {
			return settings{}, configErrorf("--backend", "every user of this machine can read a password on a command line: "+
				"put the URL into %s or a config file, or the password into %s", BackendVariable, PasswordVariable)
		}
		return settingsFromURLs("--backend", urls), nil
	case f.Config != "":
		return readConfigFile(f.Config)
	case variable != "":
		urls := slices.DeleteFunc(splitURLLists(strings.Fields(variable)), func(u string) bool { return u == "" })
		if len(urls) == 0 {
			return settings{}, configErrorf(BackendVariable, "it is blank: set it to a URL, or unset it")
		}
		return settingsFromURLs(BackendVariable, urls), nil
	}
	return readDefaultFile(warn)
}

func splitURLLists(lists []string) (urls []string) {
	for _, list := range lists {
		urls = append(urls, splitURLs(list)...)
	}
	return urls
}

func settingsFromURLs(origin string, urls []string) (s settings) {
	for i, u := range urls {
		s.urls = append(s.urls, setting{u, origin})
		if len(urls) > 1 {
			s.urls[i].origin = fmt.Sprintf("%s, URL %d", origin, i+1)
		}
	}
	return s
}

const configFileName = "dmutex.conf"

// readDefaultFile reads the user's config file, or else the system's.
func readDefaultFile(warn func(string)) (settings, error) {
	files := []string{systemConfigPath()}
	var lookupErr error // why the user's file could not be looked for
	if home, listed, err := homeDir(); err != nil {
		lookupErr = err
	} else {
		own := filepath.Join(home, ".config", configFileName)
		if _, err := os.Lstat(own); !listed && err != nil && !errors.Is(err, fs.ErrNotExist) {
			// Skip the user's file with a warning: in a container, $HOME often belongs to another
			// user.
			lookupErr = err
		} else {
			files = append([]string{own}, files...)
		}
	}
	// Use Lstat, so that a dangling link counts as an existing file. It then causes an error, like
	// an unreadable file, instead of being skipped.
	i := slices.IndexFunc(files, func(path string) bool {
		_, err := os.Lstat(path)
		return !errors.Is(err, fs.ErrNotExist)
	})
	if lookupErr != nil {
		warn(fmt.Sprintf("can't look for ~/.config/%s: %v", configFileName, lookupErr))
	}
	if path := findIgnoredConfigFile(files); path != "" {
		warn(fmt.Sprintf("%s is not used, since cron would not find it: name it with --config", path))
	}
	if i < 0 {
		return settings{}, fmt.Errorf("nothing says where the locks are: name a lock server with --backend, in %s, or in %s. "+
			"On a single machine --local will do", BackendVariable, strings.Join(files, " or "))
	}
	return readConfigFile(files[i])
}

// findIgnoredConfigFile returns the path of a config file below $XDG_CONFIG_HOME or $HOME that is
// not among defaults. It returns "" if there is no such file.
func findIgnoredConfigFile(defaults []string) string {
	for _, dir := range []string{os.Getenv("XDG_CONFIG_HOME"), filepath.Join(os.Getenv("HOME"), ".config")} {
		path := filepath.Join(dir, configFileName)
		info, err := os.Stat(path)
		if err == nil && filepath.IsAbs(path) && !slices.ContainsFunc(defaults, func(d string) bool {
			other, err := os.Stat(d)
			return err == nil && os.SameFile(info, other)
		}) {
			return path
		}
	}
	return ""
}

// passwordParameter matches a query parameter that sets a password. That includes sslpassword and
// sentinel_password, but not allowCleartextPasswords. It allows + before the =, since + may stand
// for a space in a query.
var passwordParameter = regexp.MustCompile(`(?i)password[\s+]*=`)

// hasPassword reports whether a URL has a password, or might have one.
func hasPassword(u string) bool {
	_, query, _ := strings.Cut(u, "?")
	for pair := range strings.SplitSeq(query, "&") {
		// Ignore errors, since every store's parser refuses or drops a parameter with a bad escape.
		if plain, err := url.PathUnescape(pair); err == nil {
			pair = plain
		}
		if passwordParameter.MatchString(pair) {
			return true
		}
	}
	parsed, err := url.Parse(u)
	// Look for a password by hand, since url.Parse may reject a cluster URL with several hosts.
	if err != nil {
		_, rest, _ := strings.Cut(withoutFreeText(u), "://")
		at := strings.LastIndexByte(rest, '@')
		return strings.Contains(rest[:max(at, 0)], ":")
	}
	_, has := parsed.User.Password()
	return has
}

// homeDir returns the user's home folder, and whether it comes from the system's user database. The
// database takes precedence over $HOME: cron, sudo and a login may set HOME differently for the
// same user, who would then have different locks.
func homeDir() (dir string, listed bool, err error) {
	if u, err := user.Current(); err == nil && u.HomeDir != "" {
		return u.HomeDir, true, nil
	}
	if dir, err := os.UserHomeDir(); err == nil && filepath.IsAbs(dir) {
		return dir, false, nil
	}
	return "", false, errors.New("this user has no home folder in /etc/passwd or $HOME")
}
