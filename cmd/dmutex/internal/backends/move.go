package backends

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/distmutex/distmutex/backend/move"
)

// moveToSettings returns the settings that name the new store during a move, if any. The precedence
// is the same as for the password: the flag, the --config file, the environment, a default file.
// MoveToVariable applies even with --backend. A job that ignored it could run at the same time as
// the jobs that already use the new store.
func (f Flags) moveToSettings(s settings) ([]setting, error) {
	switch variable := os.Getenv(MoveToVariable); {
	case len(f.MoveTo) > 0:
		urls := splitURLLists(f.MoveTo)
		if slices.ContainsFunc(urls, func(u string) bool { return isURL(u) && hasPassword(u) }) {
			return nil, configErrorf("--move-to", "every user of this machine can read a password on a command line: "+
				"put the URL into %s, or name a config file of the new store", MoveToVariable)
		}
		return settingsFromURLs("--move-to", urls).urls, nil
	case variable == "" || f.Config != "" && len(s.moveTo) > 0:
		return s.moveTo, nil
	case !isURL(trimInvisible(variable)):
		return []setting{{variable, MoveToVariable}}, nil
	default:
		return settingsFromURLs(MoveToVariable, splitURLLists(strings.Fields(variable))).urls, nil
	}
}

// isURL reports whether value is a URL, even with an unknown scheme, rather than the path of a
// config file.
func isURL(value string) bool {
	_, err := storeKindOf(setting{value: value})
	return err == nil || strings.Contains(value, "://")
}

// resolveDestination returns the configuration of the new store, which inherits neither the
// password nor the certificates of the old store. Relative paths in the URLs are resolved against
// dir.
func resolveDestination(to []setting, dir string) (Config, error) {
	if isURL(to[0].value) {
		return settings{urls: to, dir: dir}.config()
	}
	switch {
	case len(to) > 1:
		return Config{}, configErrorf(to[1].origin, "the new store is named by URLs or by one config file")
	// This error omits the value, which may be a mistyped URL with a password.
	case to[0].value == "" || isMissing(to[0].value):
		return Config{}, configErrorf(to[0].origin, "it names neither a URL, such as redis://host, nor a config file that exists")
	}
	s, err := readConfigFile(to[0].value)
	if err != nil {
		return Config{}, err
	}
	if len(s.moveTo) > 0 {
		return Config{}, configErrorf(s.moveTo[0].origin, "the file of the new store can't name a third one")
	}
	return s.config()
}

// Stores returns a separate configuration for each store: the only store, or the old and the new
// store of a move.
func (c Config) Stores() []Config {
	if c.moveTo == nil {
		return []Config{c}
	}
	next := *c.moveTo
	c.moveTo = nil
	return []Config{c, next}
}

// open calls the given function to open the store. During a move it opens both stores, and returns
// a backend that uses both.
func (c Config) open(ctx context.Context, open func(target) (Backend, error)) (Backend, error) {
	from, err := open(c.target)
	if err != nil || c.moveTo == nil {
		return from, err
	}
	to, err := open(c.moveTo.target)
	if err != nil {
		_ = from.Close(ctx)
		return nil, err
	}
	return move.New(from, to)
}

// EndsWithProcess reports whether a store has file locks, which can't outlast their holder.
func (c Config) EndsWithProcess() bool {
	return slices.ContainsFunc(c.Stores(), func(one Config) bool {
		_, isFolder := one.target.(folderTarget)
		return isFolder
	})
}
