package doctor

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// maxHealthyS3Latency replaces maxHealthyLatency for S3, whose requests take tens of milliseconds
// at best.
const maxHealthyS3Latency = 300 * time.Millisecond

// S3 checks a bucket. It checks neither conditional writes nor lifecycle rules, since the backend
// checks both itself.
func S3(ctx context.Context, client *s3.Client, bucket, prefix, name string) []Finding {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	n := &serverFindings{name: name}
	once := func(o *s3.Options) { o.Retryer = aws.NopRetryer{} }
	folder := strings.TrimPrefix(strings.TrimSuffix(prefix, "/")+"/distmutex-v1/", "/")
	var sent time.Time
	var listing *s3.ListObjectsV2Output
	err := n.measureLatency(ctx, maxHealthyS3Latency, func(ctx context.Context) (err error) {
		sent = time.Now()
		listing, err = client.ListObjectsV2(ctx, &s3.ListObjectsV2Input{Bucket: &bucket, Prefix: &folder, MaxKeys: aws.Int32(1)}, once)
		return err
	})
	if e, ok := errors.AsType[smithy.APIError](err); ok && e.ErrorCode() == "AccessDenied" {
		n.add(AtRisk, "does not let this user list, so dmutex list fails, and on Amazon S3 every new lock: allow s3:ListBucket")
	} else if err != nil {
		n.addUnusable(err)
		return n.findings
	} else if reply, ok := middleware.GetRawResponse(listing.ResultMetadata).(*smithyhttp.Response); ok {
		n.checkDateHeader(sent, reply.Header.Get("Date"))
	}
	switch v, err := client.GetBucketVersioning(ctx, &s3.GetBucketVersioningInput{Bucket: &bucket}, once); {
	case err != nil:
		n.add(Unknown, "does not say whether it keeps a version for each renewal: allow s3:GetBucketVersioning")
	case v.Status == types.BucketVersioningStatusEnabled:
		n.add(AtRisk, "keeps a version for each renewal: unless a lifecycle rule expires noncurrent versions in %s, add one", folder)
	default:
		n.add(Healthy, "keeps no old versions of the locks")
	}
	return n.findings
}
