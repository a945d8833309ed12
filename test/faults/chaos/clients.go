package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
	"github.com/distmutex/distmutex/test/faults/chaos/internal/history"
	"github.com/distmutex/distmutex/test/faults/chaos/internal/machine"
)

// clientSlot is one client: its proxies, which persist, and its process, which is killed and
// restarted.
type clientSlot struct {
	number  int
	deploys bool // see config.Deploys
	config  clientConfig
	proxies []*network.Proxy // one for each node
	clock   history.Clock

	mu          sync.Mutex
	cmd         *exec.Cmd        // nil if no process is running
	machine     *machine.Machine // nil unless the process can be suspended
	stdin       io.WriteCloser
	exited      chan error
	incarnation int
	logs        []string // the log files of all incarnations

	// killedAt maps the ID of each killed process to a time by which it had certainly exited.
	killedAt map[string]int64

	lastReport *exitReport
}

// id is the name of the process that runs, or ran last.
func (s *clientSlot) id() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.idLocked()
}

func (s *clientSlot) idLocked() string { return fmt.Sprintf("c%d.%d", s.number, s.incarnation) }

// start starts a process unless one is running.
func (s *clientSlot) start(dir string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd != nil {
		return nil
	}
	s.incarnation++
	c := s.config
	c.ID = s.idLocked()
	c.Log = filepath.Join(dir, c.ID+".log")
	c.Seed += uint64(s.incarnation)
	if s.deploys {
		c.Nodes = []string{c.Nodes[0], c.Nodes[1], c.Nodes[2+(s.number+s.incarnation)%2]}
	}
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), clientEnv+"="+string(text))
	cmd.Stderr = os.Stderr
	out, err1 := cmd.StdoutPipe()
	in, err2 := cmd.StdinPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		return err
	}
	s.cmd, s.stdin, s.exited, s.logs = cmd, in, make(chan error, 1), append(s.logs, c.Log)
	if s.machine = nil; c.Sleeps {
		s.machine, err = machine.Adopt(cmd.Process.Pid)
	}
	if err != nil {
		cmd.Process.Kill()
	}
	go s.awaitExit(cmd, out, s.exited)
	return err
}

// awaitExit reads the final output of a process, and waits for its exit.
func (s *clientSlot) awaitExit(cmd *exec.Cmd, out io.Reader, exited chan<- error) {
	var f exitReport
	heard := json.NewDecoder(out).Decode(&f)
	err := cmd.Wait()
	if heard == nil {
		s.mu.Lock()
		s.lastReport = &f
		s.mu.Unlock()
	}
	exited <- err
}

// kill kills the process, waits for it to exit, and records the time in killedAt.
func (s *clientSlot) kill() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd == nil {
		return
	}
	s.cmd.Process.Kill()
	<-s.exited
	s.killedAt[s.idLocked()] = s.clock.Now()
	s.cmd = nil
}

// signal sends sig to the client's process, if one is running. While the process's machine is
// suspended, only SIGKILL is sent.
func (s *clientSlot) signal(sig syscall.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd != nil && (sig == syscall.SIGKILL || s.machine == nil || !s.machine.Asleep()) {
		s.cmd.Process.Signal(sig)
	}
}

// announceFaultsOver tells the process that the faults are over, so that its workers wait for each
// lock until they get it.
func (s *clientSlot) announceFaultsOver() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd == nil {
		return fmt.Errorf("client %d does not run", s.number)
	}
	_, err := s.stdin.Write([]byte{1})
	return err
}

// stop asks the process to end, and kills it if it does not.
func (s *clientSlot) stop(limit time.Duration) error {
	s.mu.Lock()
	cmd, exited := s.cmd, s.exited
	if cmd != nil {
		s.stdin.Close()
	}
	s.mu.Unlock()
	if cmd == nil {
		return nil
	}
	select {
	case err := <-exited:
		exited <- err // put the result back for kill
		s.mu.Lock()
		s.cmd = nil
		s.mu.Unlock()
		return err
	case <-time.After(limit):
		cmd.Process.Signal(syscall.SIGQUIT) // makes the process print its goroutines
		time.Sleep(time.Second)
		s.kill()
		return fmt.Errorf("client %d does not end", s.number)
	}
}

// readHolds reads the holds from the logs of all incarnations.
func (s *clientSlot) readHolds() (all []history.Hold, err error) {
	for _, name := range s.logs {
		file, err := os.Open(name)
		if errors.Is(err, os.ErrNotExist) {
			continue // the process was killed before it opened its log
		}
		if err != nil {
			return nil, err
		}
		holds, err := history.Read(file)
		file.Close()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		for i := range holds {
			holds[i].Killed = s.killedAt[holds[i].Client()]
		}
		all = append(all, holds...)
	}
	return all, nil
}
