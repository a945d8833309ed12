package s3

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// store implements cas.Store on a folder of a bucket. The version of a record is its object's ETag.
//
// It does not implement cas.Deleter. Some servers ignore If-Match on a DELETE, a sweep would pay
// for a GET of every object, and a lifecycle rule does the same job for free.
type store struct {
	client  *awss3.Client
	bucket  string
	folder  folder
	opts    Options
	retryer aws.RetryerV2

	conns                 connectionGuard
	etagForm              atomic.Int32
	credentialsHaveWorked atomic.Bool // the server has accepted the credentials once
	warnedOfExpiry        atomic.Bool // a lifecycle rule has been reported
}

var (
	_ cas.Scanner    = (*store)(nil)
	_ backend.Closer = (*store)(nil)
)

var (
	errNoETag = fmt.Errorf("%w: its reply has no ETag", cas.ErrUnsafe)
	errCached = fmt.Errorf("%w: the reply came from a cache; connect to the bucket directly", cas.ErrUnsafe)
)

// configure changes the client's options for one request.
func (s *store) configure(o *awss3.Options) {
	o.Retryer = s.retryer
	if !s.credentialsHaveWorked.Load() {
		// An expired token is a permanent error now, so first give the provider a chance.
		o.Retryer = &renewingRetryer{RetryerV2: s.retryer, store: s}
	}
	o.HTTPClient = guardedHTTPClient{o.HTTPClient, &s.conns}
	// Use checksums only where S3 requires them. Some servers refuse the optional checksums, and
	// the SDK would log each reply that has no checksum.
	o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
}

// Close waits for the requests whose callers have given up. The store stays usable.
func (s *store) Close(ctx context.Context) error {
	if s.conns.abandoned.Wait(ctx) > 0 {
		return ctx.Err()
	}
	return nil
}

func (s *store) isDirectoryBucket() bool { return strings.HasSuffix(s.bucket, "--x-s3") }

func (s *store) Get(ctx context.Context, key string) (cas.Entry, error) {
	e, _, err := s.read(ctx, s.folder.objectName(key))
	return e, err
}

// read returns the record in an object, and the object's metadata.
func (s *store) read(ctx context.Context, name string) (cas.Entry, map[string]string, error) {
	out, err := s.client.GetObject(ctx, &awss3.GetObjectInput{Bucket: &s.bucket, Key: &name}, s.configure)
	r := replyOf(err)
	if err != nil && !r.isMissingObject() {
		return cas.Entry{}, nil, s.classifyError(err)
	}
	s.credentialsHaveWorked.Store(true)
	if err != nil {
		e, err := s.entryWithClock(r.header)
		return e, nil, err
	}
	defer out.Body.Close()
	e, err := s.entryWithClock(headerOf(out.ResultMetadata))
	if err != nil {
		return cas.Entry{}, nil, err
	}
	e.Version = aws.ToString(out.ETag)
	if e.Version == "" {
		return cas.Entry{}, nil, errNoETag
	}
	// Read up to one byte more than the limit, so that package cas can recognize a record that is
	// too large.
	if e.Data, err = io.ReadAll(io.LimitReader(out.Body, cas.MaxRecord+1)); err != nil {
		return cas.Entry{}, nil, err
	}
	return e, out.Metadata, nil
}

// entryWithClock returns an entry that has only the store's clock, or the zero entry if the reply
// has no Date.
func (s *store) entryWithClock(h http.Header) (cas.Entry, error) {
	// Refuse a reply from a cache. Its Date is old, so a term that counted from that Date would end
	// early.
	if age := h.Get("Age"); age != "" && age != "0" {
		return cas.Entry{}, errCached
	}
	date, err := smithyhttp.ParseTime(h.Get("Date"))
	if err != nil {
		return cas.Entry{}, nil
	}
	// Date has whole seconds, so Latest is the last microsecond of that second, plus the skew.
	// Package cas adds the missing microsecond, so a TTL of whole seconds expires exactly at the
	// start of a second. If Latest were any later, the Date header would show the expiry a full
	// second later.
	return cas.Entry{Earliest: date, Latest: date.Add(time.Second - time.Microsecond + s.opts.Skew)}, nil
}

func headerOf(m middleware.Metadata) http.Header {
	if r, ok := awsmiddleware.GetRawResponse(m).(*smithyhttp.Response); ok {
		return r.Header
	}
	return nil
}

// Scan lists the objects a page at a time, and reads each one.
func (s *store) Scan(ctx context.Context, prefix string, visit func(string, cas.Entry) error) error {
	start := s.folder.namePrefix(prefix)
	in := &awss3.ListObjectsV2Input{Bucket: &s.bucket, Prefix: &start}
	if s.isDirectoryBucket() { // a directory bucket lists only whole folders
		in.Prefix = new(string(s.folder))
	}
	for pages := awss3.NewListObjectsV2Paginator(s.client, in); pages.HasMorePages(); {
		limited, cancel := context.WithTimeout(ctx, s.opts.Timeout)
		page, err := pages.NextPage(limited, s.configure)
		cancel()
		if err != nil {
			return s.classifyError(err)
		}
		s.credentialsHaveWorked.Store(true)
		var names []string
		for _, o := range page.Contents {
			if name := aws.ToString(o.Key); strings.HasPrefix(name, start) && s.folder.isLockObject(name) {
				names = append(names, name)
			}
		}
		for batch := range slices.Chunk(names, parallelReads) {
			for _, o := range s.readAll(ctx, batch) {
				if o.err == nil && o.Version != "" && strings.HasPrefix(o.key, prefix) {
					o.err = visit(o.key, o.Entry)
				}
				if o.err != nil {
					return o.err
				}
			}
		}
	}
	return nil
}

// parallelReads is how many objects Scan reads at once. It is below the ten idle connections that
// the SDK keeps by default.
const parallelReads = 8

// listedObject is the result of reading an object that a listing has named.
type listedObject struct {
	key string
	cas.Entry
	err error
}

// readAll reads the objects at the same time.
func (s *store) readAll(ctx context.Context, names []string) []listedObject {
	ctx, cancel := context.WithTimeout(ctx, s.opts.Timeout)
	defer cancel()
	all := make([]listedObject, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			e, metadata, err := s.read(ctx, name)
			key, ok := s.folder.keyOf(name, metadata)
			if e.Version != "" && !ok {
				err = fmt.Errorf("%w: the metadata of the object %q does not name its key; lock that key once, or delete the object when nobody uses the lock", cas.ErrBadRecord, name)
			}
			all[i] = listedObject{key, e, err}
		})
	}
	wg.Wait()
	return all
}
