//go:build !linux

package filelock

// NetworkFileSystem returns "": it can't detect network file systems on this platform.
func NetworkFileSystem(string) string { return "" }
