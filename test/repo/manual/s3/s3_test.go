// Package s3_test runs the code of doc/stores/s3.md.
package s3_test

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/config"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/s3"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/s3test"
)

func withS3(ctx context.Context, use func(backend.Backend) error) error {
	cfg, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		return err
	}
	client := awss3.NewFromConfig(cfg) // import awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	b, err := s3.New(client, "my-bucket", &s3.Options{Prefix: "billing"})
	if err != nil {
		return err
	}
	defer b.Close(ctx)
	return use(b)
}

func TestConnecting(t *testing.T) {
	server, ctx := s3test.MinIO(t), t.Context()
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	for _, v := range server.Env() {
		name, value, _ := strings.Cut(v, "=")
		t.Setenv(name, value)
	}
	if _, err := server.Client(t).CreateBucket(ctx, &awss3.CreateBucketInput{Bucket: new("my-bucket")}); err != nil {
		t.Fatal(err)
	}
	ran := false
	err := withS3(ctx, func(b backend.Backend) error {
		s, err := mutex.NewSession(b, nil)
		if err != nil {
			return err
		}
		defer s.Close(ctx)
		return s.Mutex("report").Do(ctx, func(context.Context) error { ran = true; return nil })
	})
	if err != nil || !ran {
		t.Errorf("got %v, and the function ran: %v", err, ran)
	}
}
