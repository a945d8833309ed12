// Package s3test starts real S3 servers for a test: MinIO, and Garage, which ignores conditional
// writes. Each listens on loopback, has dummy credentials, and ends with the test.
//
// With -short the test is skipped. If a server's program is missing, the test is skipped too, or
// fails if DISTMUTEX_REQUIRE_SERVERS is set.
package s3test

import (
	"context"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/distmutex/distmutex/test/internal/ports"
)

// All test servers use this bucket, region and credentials. The credentials have the form that the
// Garage server requires.
const (
	Bucket    = "locks"
	Region    = "us-east-1"
	AccessKey = "GK000000000000000000000000"
	SecretKey = "1111111111111111111111111111111111111111111111111111111111111111"
)

// Server is a running server with the empty bucket [Bucket], and a user who has all rights to it.
type Server struct {
	Addr    string
	Version string // for example "MinIO 2025-01-20"

	dir        string
	command    func() *exec.Cmd
	checkReady func(context.Context) error
	process    *os.Process
	exited     chan struct{}
}

// URL returns the server's endpoint. Its host is an IP address, so the SDK puts the bucket into
// the path.
func (s *Server) URL() string { return "http://" + s.Addr }

// Env returns the environment variables, as NAME=value, that make the AWS SDK's default
// configuration use only this server. Pass no other AWS_ variables to a process that gets these.
func (s *Server) Env() []string {
	return []string{
		"AWS_ENDPOINT_URL=" + s.URL(), "AWS_REGION=" + Region,
		"AWS_ACCESS_KEY_ID=" + AccessKey, "AWS_SECRET_ACCESS_KEY=" + SecretKey,
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
		"AWS_EC2_METADATA_DISABLED=true",
	}
}

// Client returns a client with connections of its own, which are closed when the test ends. It
// reads no environment, file or instance metadata.
func (s *Server) Client(t testing.TB, change ...func(*s3.Options)) *s3.Client {
	transport := &http.Transport{MaxIdleConnsPerHost: 10}
	t.Cleanup(transport.CloseIdleConnections)
	return s.client(transport, change...)
}

func (s *Server) client(transport *http.Transport, change ...func(*s3.Options)) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: new(s.URL()), Region: Region, UsePathStyle: true, HTTPClient: &http.Client{Transport: transport},
		Credentials: Credentials(AccessKey, SecretKey, ""),
	}, change...)
}

// oneShotClient returns a client that repeats no request and keeps no connection.
func (s *Server) oneShotClient() *s3.Client {
	return s.client(&http.Transport{DisableKeepAlives: true}, func(o *s3.Options) { o.Retryer = aws.NopRetryer{} })
}

// Credentials returns fixed credentials.
func Credentials(id, secret, token string) aws.CredentialsProvider {
	return aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
		return aws.Credentials{AccessKeyID: id, SecretAccessKey: secret, SessionToken: token}, nil
	})
}

// Kill ends the server by SIGKILL.
func (s *Server) Kill() {
	if s.process != nil {
		_ = s.process.Kill()
		<-s.exited
		s.process = nil
	}
}

// Restart starts a server that was killed, with its data and at its address.
func (s *Server) Restart(t testing.TB) {
	t.Helper()
	s.launch(t)
}

func newServer(t testing.TB) *Server {
	s := &Server{Addr: ports.Reserve(t), dir: t.TempDir()}
	t.Cleanup(s.Kill)
	return s
}

// launch starts the server, and waits until it is ready.
func (s *Server) launch(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	log, err := os.Create(filepath.Join(s.dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	for attempt := 0; attempt < 10 && ctx.Err() == nil; attempt++ {
		cmd := s.command()
		cmd.Stdout, cmd.Stderr = log, log
		if err := s.start(cmd); err != nil {
			t.Fatal(err)
		}
		if err = s.awaitReady(ctx); err == nil {
			return
		}
		s.Kill()
	}
	text, _ := os.ReadFile(log.Name())
	t.Fatalf("the server did not start: %v\n%s", err, text[max(0, len(text)-4000):])
}

func (s *Server) start(cmd *exec.Cmd) error {
	endWithParent(cmd)
	started, exited := make(chan error), make(chan struct{})
	go func() {
		defer close(exited)
		runtime.LockOSThread() // endWithParent ties the server to this thread
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait()
	}()
	err := <-started
	s.process, s.exited = cmd.Process, exited
	return err
}

func (s *Server) awaitReady(ctx context.Context) error {
	for {
		err := s.checkReady(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-s.exited:
			return err
		case <-ctx.Done():
			return err
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// isolatedCommand returns a command that runs in the server's folder, and inherits no settings.
func (s *Server) isolatedCommand(path string, args ...string) *exec.Cmd {
	cmd := exec.Command(path, args...)
	cmd.Dir, cmd.Env = s.dir, []string{"HOME=" + s.dir, "PATH=" + os.Getenv("PATH")}
	return cmd
}

func commandOutput(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// findProgram returns the program that scripts/servers-heavy.sh has fetched, or the one on PATH.
func findProgram(t testing.TB, name string) string {
	t.Helper()
	if testing.Short() {
		t.Skipf("not checked with -short: S3 locks on a real %s", name)
	}
	cache, _ := os.UserCacheDir()
	for _, program := range []string{filepath.Join(cache, "distmutex", "servers-1", "bin", name), name} {
		if path, err := exec.LookPath(program); err == nil {
			return path
		}
	}
	missing := t.Skipf
	if os.Getenv("DISTMUTEX_REQUIRE_SERVERS") != "" {
		missing = t.Fatalf
	}
	missing("not checked: %s was not found; run scripts/servers-heavy.sh", name)
	return ""
}
