package backends

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/logging"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/s3"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/doctor"
)

// s3Target is the bucket that an S3 URL names.
type s3Target struct {
	client  *awss3.Client
	name    string
	options s3.Options
}

// parseS3 parses s3://BUCKET/PREFIX. The SDK reads further settings from the AWS environment
// variables and ~/.aws.
func parseS3(c Config) (target, error) {
	l, err := c.parseURLWithParams("region", "profile", "endpoint", "path-style", "sse", "sse-kms-key-id")
	if err != nil {
		return nil, err
	}
	switch {
	case l.user+l.password != "":
		return nil, l.errorf("the URL takes no credentials: use AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a profile")
	case !plainName.MatchString(l.hosts):
		return nil, l.errorf("the URL has to name a bucket: write s3://BUCKET/PREFIX, and a server of your own as ?endpoint=https://host:port")
	}
	client, err := s3Client(l, c)
	if err != nil {
		return nil, err
	}
	b := s3Target{client, l.hosts, s3.Options{Prefix: l.path, Encryption: l.params["sse"], KMSKeyID: l.params["sse-kms-key-id"]}}
	_, err = s3.New(client, b.name, &b.options) // only to validate the remaining settings
	if invalid, ok := errors.AsType[*backend.InvalidError](err); ok && (invalid.Field == "Encryption" || invalid.Field == "KMSKeyID") {
		return nil, l.errorf("sse is AES256, aws:kms or aws:kms:dsse, and sse-kms-key-id is the ID, ARN or alias of a key for the last two")
	}
	return b, l.asConfigError(err)
}

func s3Client(l parsedURL, c Config) (*awss3.Client, error) {
	shared, err := config.LoadDefaultConfig(context.Background(), config.WithLogger(logging.Nop{}),
		config.WithRegion(l.params["region"]), config.WithSharedConfigProfile(l.params["profile"]))
	if err != nil {
		return nil, l.errorf("the AWS configuration can't be used: %s", withoutPasswords(err.Error()))
	}
	if shared.Credentials != nil {
		shared.Credentials = redactingCredentials{shared.Credentials}
	}
	endpoint := cmp.Or(l.params["endpoint"], aws.ToString(awss3.NewFromConfig(shared).Options().BaseEndpoint))
	switch u, err := url.Parse(endpoint); {
	case endpoint == "" && shared.Region == "":
		return nil, l.errorf("nothing names the bucket's region: set AWS_REGION, or add ?region= to the URL")
	case endpoint == "":
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || strings.Contains(endpoint, "@"):
		return nil, l.errorf("the endpoint, in the URL or in AWS_ENDPOINT_URL, is not like https://host:port")
	case u.Scheme == "http" && c.certs != nil:
		return nil, l.errorf("the endpoint does not use TLS, although a certificate was given: begin it with https, or give no certificate")
	}
	// With a custom endpoint, default to path style (the bucket is in the URL's path), since few
	// servers have a DNS name for each bucket.
	pathStyle, err := l.boolParam("path-style", endpoint != "")
	if err != nil {
		return nil, err
	}
	certs, err := c.certs.withEnvDefaults("AWS_CA_BUNDLE", "", "")
	if err != nil {
		return nil, err
	}
	return awss3.NewFromConfig(shared, func(o *awss3.Options) {
		if o.UsePathStyle = pathStyle; endpoint != "" {
			o.BaseEndpoint, o.Region = &endpoint, cmp.Or(o.Region, "us-east-1")
		}
		if own, ok := o.HTTPClient.(*awshttp.BuildableClient); ok && certs != nil {
			o.HTTPClient = &certReloadingClient{base: own, certs: certs}
		}
	}), nil
}

// certReloadingClient creates a new HTTP client whenever the certificates have changed. It can't
// just give the old client new TLS settings for each connection, since http.Transport has no such
// hook that also works through a proxy.
type certReloadingClient struct {
	base  *awshttp.BuildableClient // the SDK's client; may trust the AWS profile's ca_bundle
	certs *certificates

	mu     sync.Mutex
	config *tls.Config
	client *awshttp.BuildableClient // built from config
}

func (c *certReloadingClient) Do(request *http.Request) (*http.Response, error) {
	c.mu.Lock()
	if present := c.certs.TLSConfig(); present != c.config {
		c.config, c.client = present, c.base.WithTransportOptions(func(t *http.Transport) {
			t.TLSClientConfig.RootCAs, t.TLSClientConfig.Certificates = cmp.Or(present.RootCAs, t.TLSClientConfig.RootCAs), present.Certificates
		})
	}
	client := c.client
	c.mu.Unlock()
	return client.Do(request)
}

// redactingCredentials replaces the SDK's error about the output of a credential_process, since
// that error may quote the output. If there are no credentials, its error says where they were
// looked for.
type redactingCredentials struct{ aws.CredentialsProvider }

func (d redactingCredentials) Retrieve(ctx context.Context) (aws.Credentials, error) {
	credentials, err := d.CredentialsProvider.Retrieve(ctx)
	if _, ok := errors.AsType[*processcreds.ProviderError](err); ok && strings.Contains(err.Error(), "process output") {
		err = errors.New("the profile's credential_process did not print credentials in the JSON format of AWS")
		// The SDK falls back to the EC2 instance role only if it has found no other credentials.
	} else if err != nil && aws.IsCredentialsProvider(d.CredentialsProvider, (*ec2rolecreds.Provider)(nil)) {
		err = fmt.Errorf("there are no credentials in AWS_ACCESS_KEY_ID, AWS_PROFILE or ~/.aws, and the machine has none: %w", err)
	}
	return credentials, err
}

// Invalidate lets the backend drop credentials that the server calls expired.
func (d redactingCredentials) Invalidate() {
	if cache, ok := d.CredentialsProvider.(*aws.CredentialsCache); ok {
		cache.Invalidate()
	}
}

func (b s3Target) String() string {
	return strings.TrimSuffix("s3://"+b.name+"/"+b.options.Prefix, "/")
}

func (b s3Target) open(_ context.Context, log *slog.Logger) (Backend, error) {
	b.options.Name, b.options.Report = b.String(), warningLogger(log, b.String())
	return s3.New(b.client, b.name, &b.options)
}

func (b s3Target) examine(ctx context.Context, _ string) []doctor.Finding {
	return doctor.S3(ctx, b.client, b.name, b.options.Prefix, b.String())
}
