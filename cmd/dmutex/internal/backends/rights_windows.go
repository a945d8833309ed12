package backends

import (
	"os"
	"path/filepath"
)

func systemConfigPath() string { return filepath.Join(os.Getenv("ProgramData"), "dmutex.conf") }

// checkFilePermissions checks nothing: the mode of a file does not show its access list.
func checkFilePermissions(*os.File, bool) error { return nil }
