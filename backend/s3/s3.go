// Package s3 keeps locks in a bucket of Amazon S3, or of another server that has its conditional
// writes. It is for serverless functions and pipelines that have no other store.
//
// Each key has one object, which is read by GET and replaced by a PUT with If-Match or
// If-None-Match. Before its first write the backend tests that the server obeys these conditions,
// and grants no locks if it does not. The Date header of the replies is the store's clock.
//
// The backend deletes nothing and starts no work in the background. A lifecycle rule can remove
// unused objects. It must keep them for longer than [backend.MaxPark].
//
// All processes must reach the same bucket, and not a replica or a cache of it. Package cas has the
// rules of the locks. The tests run on MinIO; no cloud service was tried.
package s3

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/limit"
)

// Options configure the backend. Nil and zero values mean the defaults.
type Options struct {
	// Prefix is a folder of the bucket, such as "team/locks", with or without a final slash. The
	// objects are in its subfolder "distmutex-v1". Only processes with the same Prefix exclude each
	// other. It has at most 512 bytes of UTF-8 without control characters, and none of its parts is
	// empty, "." or "..". The default is the top of the bucket.
	Prefix string

	// Name names the bucket in errors. The default is "s3://bucket/prefix".
	Name string

	// Timeout limits each request, including its repetitions and the look-up of credentials. The
	// default is 5 s.
	Timeout time.Duration

	// Poll is the shortest pause of a waiter, at most 500 ms. As a hold gets older, the pause grows
	// to 50 times Poll, but never exceeds a second. Each poll is a GET. The default is 50 ms.
	Poll time.Duration

	// Skew is the largest difference between the clocks of the machines that answer for the bucket,
	// at most an hour. If they differ by more, a term can end early. A process that tries only once
	// gets a dead holder's lock late, by up to Skew plus two seconds. The default is 2 s.
	Skew time.Duration

	// Report receives a warning, once, if a lifecycle rule of the bucket deletes the objects sooner
	// than [backend.MaxPark] after a write. Locks work in spite of such a rule. Report must not
	// block. If it is nil, the warning is dropped.
	Report func(error)

	// Encryption is the header x-amz-server-side-encryption of each write, such as "AES256" or
	// "aws:kms", for a bucket whose policy demands it. By default none is sent, and the bucket's
	// own setting applies.
	Encryption string

	// KMSKeyID is the ID, ARN or alias of the KMS key, for an Encryption that begins with
	// "aws:kms". The default is the bucket's key.
	KMSKeyID string
}

// bucketNamePattern matches any name that some S3 server might accept for a bucket, and the ARN of
// an access point.
var bucketNamePattern = regexp.MustCompile(`^(\w[\w.-]*|arn:[\w.:/-]+)$`)

// headerValuePattern matches the values of Encryption and KMSKeyID.
var headerValuePattern = regexp.MustCompile(`^[\w.:/-]*$`)

// New returns a backend that keeps its locks in bucket, which must exist. It sends nothing; call
// [cas.Backend.Check] to test the connection, the rights and the server's conditional writes. Bad
// arguments are a *backend.InvalidError.
//
// The program may share client with the backend. The backend's requests use the client's settings,
// except for retries and checksums. At most 256 requests are in flight. If a call is cancelled, its
// request may go on for a second, so that the connection can be used again. At most two requests
// at a time go on after their deadlines.
//
// The first write of each backend costs four more requests, so make one backend for each process.
func New(client *awss3.Client, bucket string, o *Options) (*cas.Backend, error) {
	opts := *cmp.Or(o, &Options{})
	folder, err := newFolder(opts.Prefix)
	switch {
	case err != nil:
		return nil, err
	case client == nil:
		return nil, &backend.InvalidError{Field: "Client", Reason: "is nil"}
	case errorsWouldShowPassword(aws.ToString(client.Options().BaseEndpoint)):
		return nil, &backend.InvalidError{Field: "Client", Reason: "has a BaseEndpoint that is not like https://host:port; give it credentials by its field Credentials"}
	case len(bucket) > 255 || !bucketNamePattern.MatchString(bucket):
		return nil, &backend.InvalidError{Field: "Bucket", Reason: "is not the name of a bucket; leave out s3://, and put a folder into Options.Prefix"}
	case strings.HasSuffix(bucket, ".mrap"):
		return nil, &backend.InvalidError{Field: "Bucket", Reason: "is a Multi-Region Access Point, which leads to several buckets; name one of them"}
	case opts.Skew < 0 || opts.Skew > time.Hour:
		return nil, &backend.InvalidError{Field: "Skew", Reason: "is " + opts.Skew.String() + ", not from 0 to 1h"}
	case len(opts.Encryption) > 32 || !headerValuePattern.MatchString(opts.Encryption):
		return nil, &backend.InvalidError{Field: "Encryption", Reason: `is not an algorithm such as "AES256" or "aws:kms"`}
	case len(opts.KMSKeyID) > 2048 || !headerValuePattern.MatchString(opts.KMSKeyID):
		return nil, &backend.InvalidError{Field: "KMSKeyID", Reason: "is not the ID, ARN or alias of a key"}
	case opts.KMSKeyID != "" && !strings.HasPrefix(opts.Encryption, "aws:kms"):
		return nil, &backend.InvalidError{Field: "KMSKeyID", Reason: `needs the Encryption "aws:kms"`}
	}
	opts.Name = cmp.Or(strings.Clone(opts.Name), strings.TrimSuffix("s3://"+bucket+"/"+opts.Prefix, "/"))
	opts.Timeout = cmp.Or(opts.Timeout, 5*time.Second)
	opts.Skew = cmp.Or(opts.Skew, 2*time.Second)
	opts.Encryption = strings.Clone(opts.Encryption)
	opts.KMSKeyID = strings.Clone(opts.KMSKeyID)
	s := &store{
		client: client, bucket: strings.Clone(bucket), folder: folder, opts: opts, retryer: newRetryer(),
		conns: connectionGuard{inFlight: limit.Fixed(maxInFlight), overdue: make(chan struct{}, maxOverdue)},
	}
	return cas.New(s, &cas.Options{Name: opts.Name, Timeout: opts.Timeout, Poll: cmp.Or(opts.Poll, 50*time.Millisecond), Retain: -1})
}

// errorsWouldShowPassword reports whether endpoint has an @, but no user that a URL's parser finds.
// The SDK would quote all of it in the error of each request.
func errorsWouldShowPassword(endpoint string) bool {
	u, err := url.Parse(endpoint)
	return strings.Contains(endpoint, "@") && (err != nil || u.User == nil)
}
