//go:build unix

package stores

import (
	"net/http"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/s3"
	"github.com/distmutex/distmutex/test/internal/s3test"
)

var s3Cells = []cell{}

func s3Site(t *testing.T) *site {
	server := s3test.MinIO(t)
	return &site{url: "s3://" + s3test.Bucket, env: server.Env(), s3: server, connections: 280, open: func(t *testing.T, c client) backend.Backend {
		transport := &http.Transport{DialContext: c.wire.DialContext, MaxIdleConnsPerHost: 10} // as the SDK's default
		t.Cleanup(transport.CloseIdleConnections)
		return openS3(t, &s3.Options{Timeout: c.timeout}, server.Client(t, func(o *awss3.Options) {
			o.HTTPClient = &http.Client{Transport: transport}
			if c.wrongPassword {
				o.Credentials = s3test.Credentials(s3test.AccessKey, secret, "")
			}
		}))
	}}
}

func openS3(t *testing.T, o *s3.Options, client *awss3.Client) backend.Backend {
	t.Helper()
	b, err := s3.New(client, s3test.Bucket, o)
	must(t, err)
	closeAtEnd(t, b)
	return b
}
