package s3_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/aws-sdk-go-v2/service/sts"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/s3"
	"github.com/distmutex/distmutex/test/internal/s3test"
)

// jsonFromManual returns the JSON block of doc/stores/s3.md that contains word. The manual uses the
// bucket my-bucket and the prefix billing.
func jsonFromManual(t *testing.T, word string) string {
	t.Helper()
	page, err := os.ReadFile("../../../doc/stores/s3.md")
	must(t, err)
	for _, m := range regexp.MustCompile("(?s)```json\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(m[1], word) {
			return m[1]
		}
	}
	t.Fatalf("the page has no JSON with %s", word)
	return ""
}

// The manual's policy is enough for every backend method, and none of its rights can be left out.
func testPolicy(t *testing.T, server *s3test.Server) {
	bucket, policy := newBucket(t, server, "my-bucket"), jsonFromManual(t, "Statement")
	useAllVerbs := func(policy, prefix string) error {
		root := server.Client(t).Options()
		role, err := sts.New(sts.Options{BaseEndpoint: root.BaseEndpoint, Region: root.Region, Credentials: root.Credentials, HTTPClient: root.HTTPClient}).
			AssumeRole(t.Context(), &sts.AssumeRoleInput{RoleArn: new("arn:aws:iam::000000000000:role/locks"), RoleSessionName: new("test"), Policy: &policy})
		must(t, err)
		b, err := s3.New(server.Client(t, func(o *awss3.Options) {
			o.Credentials = s3test.Credentials(*role.Credentials.AccessKeyId, *role.Credentials.SecretAccessKey, *role.Credentials.SessionToken)
		}), *bucket, withLongTimeout(&s3.Options{Prefix: prefix}))
		must(t, err)

		ctx, key := t.Context(), newLease("").Owner
		first, err := b.Wait(ctx, newLease(key))
		if err != nil {
			return err
		}
		err = cmp.Or(b.Renew(ctx, first), b.Describe(ctx, first, backend.Holder{}), b.Park(ctx, first, time.Hour, backend.Holder{}))
		second, transferErr := b.Transfer(ctx, first, newLease(key))
		_, listErr := b.List(ctx, "")
		_, inspectErr := b.Inspect(ctx, key)
		releaseErr := b.Release(ctx, second)
		third, acquireErr := b.Acquire(ctx, newLease(key))
		_, revokeErr := b.Revoke(ctx, key, third.Token)
		return cmp.Or(err, transferErr, listErr, inspectErr, releaseErr, acquireErr, revokeErr)
	}
	denied := func(what string, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), "AccessDenied") || errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("%s: got %v, want AccessDenied", what, err)
		}
	}
	must(t, useAllVerbs(policy, "billing"))
	denied("in another folder", useAllVerbs(policy, "other"))
	rights := regexp.MustCompile(`"s3:\w+"`).FindAllString(policy, -1)
	if len(rights) != 3 {
		t.Errorf("the policy has the rights %s, want three", rights)
	}
	for _, right := range rights {
		denied("without "+right, useAllVerbs(strings.Replace(policy, right, `"s3:GetObjectTagging"`, 1), "billing"))
	}
}

// With the manual's lifecycle rule, a lock's object must not expire before backend.MaxPark, the
// longest time for which a lock can be kept without renewals. With a shorter rule, the backend must
// report a problem.
func testLifecycle(t *testing.T, server *s3test.Server) {
	client, bucket := server.Client(t), newBucket(t, server, "expiring")
	var config types.BucketLifecycleConfiguration
	d := json.NewDecoder(strings.NewReader(jsonFromManual(t, "Rules")))
	d.DisallowUnknownFields()
	must(t, d.Decode(&config))
	lock := func(key string) (reports []error) {
		_, err := client.PutBucketLifecycleConfiguration(t.Context(), &awss3.PutBucketLifecycleConfigurationInput{Bucket: bucket, LifecycleConfiguration: &config})
		must(t, err)
		b, err := s3.New(client, *bucket, withLongTimeout(&s3.Options{Prefix: "billing", Report: func(err error) { reports = append(reports, err) }}))
		must(t, err)
		must(t, tryAcquire(t, b, key))
		return reports
	}

	if reports := lock("a"); len(reports) > 0 {
		t.Errorf("the page's rule was reported: %v", reports)
	}
	head, err := client.HeadObject(t.Context(), &awss3.HeadObjectInput{Bucket: bucket, Key: &listObjects(t, client, *bucket)[0]})
	must(t, err)
	if head.Expiration == nil {
		t.Fatal("the rule does not apply to the lock's object")
	}
	expires, err := http.ParseTime(strings.Split(*head.Expiration, `"`)[1])
	if err != nil || time.Until(expires) < backend.MaxPark+24*time.Hour {
		t.Errorf("the object expires with %s (%v), want a day after the longest park or later", *head.Expiration, err)
	}

	config.Rules[0].Expiration.Days = new(int32(7))
	if reports := lock("b"); len(reports) != 1 || !strings.Contains(reports[0].Error(), "lifecycle rule") {
		t.Errorf("a rule of 7 days: got the reports %v, want one", reports)
	}
}
