package redistest

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/distmutex/distmutex/internal/testing/clockshim"
	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// serverTimeout limits each wait for a server. It is generous, since the machine may be busy with
// other tests.
const serverTimeout = 30 * time.Second

// process is one server's process. Its port and folder stay the same across restarts.
type process struct {
	bin  string
	conf string // a file of settings, if any
	args []string
	dir  string
	shim string // the path of the library that sets the clock, if any
	log  logBuffer

	mu     sync.Mutex
	port   *net.UDPConn // reserves the port number, even while the server is down
	cmd    *exec.Cmd    // nil while the server is down
	exited chan struct{}
}

// open finds a port and starts the server.
func (p *process) open() error {
	if p.shim != "" {
		if err := p.setClock(0); err != nil {
			return err
		}
	}
	for range 20 {
		port, err := network.Reserve()
		if err != nil {
			return err
		}
		p.mu.Lock()
		p.port = port
		err = p.start()
		p.mu.Unlock()
		if !errors.Is(err, network.ErrPort) {
			return err
		}
		port.Close()
	}
	return network.ErrPort
}

func (p *process) addr() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.port == nil {
		return ""
	}
	return p.port.LocalAddr().String()
}

// start runs the server and waits until it answers. p.mu is held.
func (p *process) start() error {
	addr := p.port.LocalAddr().(*net.UDPAddr)
	args := append([]string{
		"--port", strconv.Itoa(addr.Port), "--bind", "127.0.0.1", "--dir", p.dir,
		"--save", "", "--appendonly", "no", "--daemonize", "no", "--enable-debug-command", "local",
	}, p.args...)
	if p.conf != "" {
		args = append([]string{p.conf}, args...)
	}
	cmd := exec.Command(p.bin, args...)
	cmd.Stdout, cmd.Stderr = &p.log, &p.log
	if p.shim != "" {
		cmd.Env = clockshim.Env(p.shim, p.dir)
	}
	mark := p.log.len()
	if err := launch(cmd); err != nil {
		return err
	}
	p.cmd, p.exited = cmd, make(chan struct{})
	go func(exited chan struct{}) {
		defer close(exited)
		cmd.Wait() // ignore the exit status, since the log says more
	}(p.exited)
	err := p.awaitReady(addr.String())
	if err == nil {
		return nil
	}
	p.signalAndWait(os.Kill)
	if strings.Contains(p.log.from(mark), "in use") {
		return network.ErrPort
	}
	return fmt.Errorf("%w; its log:\n%s", err, p.log.from(mark))
}

// awaitReady waits until the process answers at addr. An answer from another process does not
// count.
func (p *process) awaitReady(addr string) error {
	deadline := time.Now().Add(serverTimeout)
	wait := time.Millisecond
	for {
		if p.answers(addr, deadline) {
			return nil
		}
		select {
		case <-p.exited:
			return errors.New("it ended at once")
		case <-time.After(wait):
			wait = min(2*wait, 50*time.Millisecond)
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("no answer within %v", serverTimeout)
		}
	}
}

func (p *process) answers(addr string, deadline time.Time) bool {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return false
	}
	defer c.Close()
	c.SetDeadline(deadline)
	if _, err := io.WriteString(c, "PING\r\nINFO server\r\n"); err != nil {
		return false
	}
	r := bufio.NewReader(c)
	pong, err := r.ReadString('\n')
	if err != nil || strings.HasPrefix(pong, "-LOADING") {
		return false
	}
	var n int
	if _, err := fmt.Fscanf(r, "$%d\r\n", &n); err != nil {
		return true // the server is up, but INFO needs a password
	}
	info := make([]byte, n)
	_, err = io.ReadFull(r, info)
	return err == nil && infoField(string(info), "process_id") == strconv.Itoa(p.cmd.Process.Pid)
}

// signalAndWait signals the process and waits for it. p.mu is held.
func (p *process) signalAndWait(sig os.Signal) error {
	if p.cmd == nil {
		return nil
	}
	err := p.cmd.Process.Signal(sig)
	if errors.Is(err, os.ErrProcessDone) {
		err = nil
	}
	if err == nil {
		<-p.exited
		p.cmd = nil
	}
	return err
}

func (p *process) kill() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.signalAndWait(os.Kill)
}

func (p *process) stop() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd != nil {
		resume(p.cmd.Process.Pid) // a frozen process does not hear SIGTERM
	}
	return p.signalAndWait(syscall.SIGTERM)
}

func (p *process) restart() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.signalAndWait(os.Kill); err != nil {
		return err
	}
	return p.start()
}

func (p *process) isRunning() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cmd != nil
}

func (p *process) freeze() error { return p.withPID(suspend) }
func (p *process) thaw() error   { return p.withPID(resume) }

func (p *process) withPID(f func(pid int) error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return errors.New("it is down")
	}
	return f(p.cmd.Process.Pid)
}

func (p *process) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.signalAndWait(os.Kill) // SIGKILL ends a frozen process too
	if p.port != nil {
		p.port.Close()
	}
}

// logBuffer keeps what a server prints.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func (l *logBuffer) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.buf.Reset()
}

func (l *logBuffer) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Len()
}

func (l *logBuffer) from(mark int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.buf.Bytes()[mark:])
}

// tail returns the end of the log, which shows what happened before a test failed.
func (l *logBuffer) tail() string { return l.from(max(0, l.len()-4000)) }
