//go:build !linux

package contest

import "os/exec"

func pinToCores() (how string, err error) { return "not pinned", nil }

func startClient(cmd *exec.Cmd) error { return cmd.Start() }

func startUnpinned(cmd *exec.Cmd) error { return cmd.Start() }
