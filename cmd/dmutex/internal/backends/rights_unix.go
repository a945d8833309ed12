//go:build unix

package backends

import (
	"os"
	"syscall"
)

func systemConfigPath() string { return "/etc/dmutex.conf" }

// checkFilePermissions rejects a config file that other users can modify, since they could redirect
// the locks. It also rejects a world-readable file with a password. The file's group may read it,
// so that several users can share it.
func checkFilePermissions(f *os.File, hasPassword bool) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	mode, path := info.Mode(), f.Name()
	if s, ok := info.Sys().(*syscall.Stat_t); ok && s.Uid != 0 && int(s.Uid) != os.Getuid() {
		return configErrorf(path, "the file belongs to another user, who could redirect the locks: chown it to root or yourself, or use %s", BackendVariable)
	}
	if mode.IsRegular() && mode.Perm()&0o022 != 0 {
		return configErrorf(path, "others can change the file, and redirect the locks: chmod go-w %s, or use %s", path, BackendVariable)
	}
	// Accept a world-readable password on a read-only mount: containers get their secrets that way,
	// and chmod fails there.
	if mode.IsRegular() && mode.Perm()&0o004 != 0 && hasPassword && !mountedReadOnly(f) {
		return configErrorf(path, "the file has a password in it, and everybody can read it: chmod o-r %s, "+
			"or move the password to %s or --password-file", path, PasswordVariable)
	}
	return nil
}
