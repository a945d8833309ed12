//go:build !linux

package filelock

// NetworkFileSystem knows no network file system here.
func NetworkFileSystem(string) string { return "" }
