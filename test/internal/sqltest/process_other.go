//go:build !linux

package sqltest

import "os/exec"

func chownToNobody(string) error { return nil }

func unprivilegedCommand(program string, args ...string) *exec.Cmd {
	return exec.Command(program, args...)
}

func start(cmd *exec.Cmd) (exited chan struct{}, err error) {
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	exited = make(chan struct{})
	go func() {
		defer close(exited)
		_ = cmd.Wait()
	}()
	return exited, nil
}
