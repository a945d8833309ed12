package s3test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/distmutex/distmutex/test/internal/ports"
)

// KMSKey is the key with which MinIO encrypts an object if it is asked to.
const KMSKey = "locks"

// MinIO starts MinIO with one drive.
func MinIO(t testing.TB) *Server {
	t.Helper()
	minio, s := findProgram(t, "minio"), newServer(t)
	s.Version = "MinIO " + regexp.MustCompile(`\d{4}-\d\d-\d\d`).FindString(commandOutput(t, s.isolatedCommand(minio, "--version")))
	s.command = func() *exec.Cmd {
		cmd := s.isolatedCommand(minio, "server", "--quiet", "--address", s.Addr, filepath.Join(s.dir, "data"))
		cmd.Env = append(cmd.Env, "MINIO_ROOT_USER="+AccessKey, "MINIO_ROOT_PASSWORD="+SecretKey,
			"MINIO_KMS_SECRET_KEY="+KMSKey+":"+base64.StdEncoding.EncodeToString([]byte(SecretKey[:32])),
			"MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CALLHOME_ENABLE=off")
		return cmd
	}
	s.checkReady = func(ctx context.Context) error {
		_, err := s.oneShotClient().CreateBucket(ctx, &s3.CreateBucketInput{Bucket: new(Bucket)})
		if _, exists := errors.AsType[*types.BucketAlreadyOwnedByYou](err); exists {
			return nil
		}
		return err
	}
	s.launch(t)
	return s
}

const garageConfig = `metadata_dir = "meta"
data_dir = "data"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = %[1]q
rpc_public_addr = %[1]q
rpc_secret = %[2]q

[s3_api]
s3_region = %[3]q
api_bind_addr = %[4]q
`

// Garage starts Garage with one node.
func Garage(t testing.TB) *Server {
	t.Helper()
	path, s := findProgram(t, "garage"), newServer(t)
	config := filepath.Join(s.dir, "garage.toml")
	garage := func(args ...string) *exec.Cmd {
		return s.isolatedCommand(path, append([]string{"-c", config}, args...)...)
	}
	// Cut off the list of features that follows the version.
	s.Version, _, _ = strings.Cut(commandOutput(t, garage("--version")), " [")
	s.command = func() *exec.Cmd {
		if err := os.WriteFile(config, fmt.Appendf(nil, garageConfig, ports.Reserve(t), SecretKey, Region, s.Addr), 0o600); err != nil {
			t.Fatal(err)
		}
		return garage("server")
	}
	s.checkReady = func(context.Context) error { return garage("status").Run() }
	s.launch(t)

	id, err := garage("node", "id", "--quiet").Output()
	if err != nil {
		t.Fatal(err)
	}
	node, _, _ := strings.Cut(string(id), "@")
	commandOutput(t, garage("layout", "assign", "--zone", "test", "--capacity", "1G", node))
	commandOutput(t, garage("layout", "apply", "--version", "1"))
	commandOutput(t, garage("key", "import", "--yes", AccessKey, SecretKey))
	commandOutput(t, garage("bucket", "create", Bucket))
	commandOutput(t, garage("bucket", "allow", "--read", "--write", "--owner", "--key", AccessKey, Bucket))
	return s
}
