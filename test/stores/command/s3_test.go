//go:build unix

package command

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/distmutex/distmutex/test/internal/s3test"
)

func TestS3CredentialsAndDoctor(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := s3test.MinIO(t)
	const bucket = "s3://" + s3test.Bucket
	// Use a host name as the endpoint, to check that the bucket's name is not prepended to it, as
	// the SDK would do by default.
	h := newHost(t, bucket, "AWS_ENDPOINT_URL="+strings.Replace(s.URL(), "127.0.0.1", "localhost", 1))
	h.wantLockFails(69, "there are no credentials in AWS_ACCESS_KEY_ID")
	h.writeFile(".aws/credentials", fmt.Sprintf("[locks]\naws_access_key_id = %s\naws_secret_access_key = %s\n", s3test.AccessKey, s3test.SecretKey))
	h.withEnv("AWS_PROFILE=locks").wantLockSucceeds()
	h.writeFile(".aws/config", "[profile broken]\ncredential_process = echo "+testSecret+"\n")
	h.withURL(bucket+"?profile=broken").wantLockFails(69, "credential_process did not print credentials")

	h = newHost(t, bucket+"/team", s.Env()...)
	h.withEnv("AWS_SECRET_ACCESS_KEY="+testSecret).wantLockFails(69, "SignatureDoesNotMatch")
	h.withEnv("AWS_SECRET_ACCESS_KEY="+testSecret).wantDoctorReport(69, "BROKEN .*SignatureDoesNotMatch")
	h.withURL("s3://missing").wantDoctorReport(69, "BROKEN .*NoSuchBucket")
	h.wantDoctorReport(0, "healthy +keeps no old versions")

	certs := newCertificates(t)
	pair, err := tls.LoadX509KeyPair(certs.cert, certs.key)
	must(t, err)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.Addr})
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	front := httptest.NewUnstartedServer(proxy)
	front.TLS, front.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{pair}}, proxy.ErrorLog
	front.StartTLS()
	defer front.Close()
	secure := h.withURL(bucket + "?endpoint=" + front.URL)
	secure.wantLockSucceeds("--cacert", certs.ca)
	secure.withEnv("AWS_CA_BUNDLE=" + certs.ca).wantLockSucceeds()
	secure.wantLockFails(69, "name the authority with --cacert")
	h.wantLockFails(64, "the endpoint does not use TLS", "--cacert", certs.ca)

	client := s.Client(t)
	_, err = client.PutBucketLifecycleConfiguration(t.Context(), &s3.PutBucketLifecycleConfigurationInput{
		Bucket: new(s3test.Bucket), LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: []types.LifecycleRule{{
			ID: new("daily"), Status: types.ExpirationStatusEnabled, Filter: &types.LifecycleRuleFilter{Prefix: new("team/")},
			Expiration: &types.LifecycleExpiration{Days: new(int32(1))},
		}}},
	})
	must(t, err)
	h.wantDoctorReport(0, "AT RISK .*a lifecycle rule deletes")
	_, err = client.PutBucketVersioning(t.Context(), &s3.PutBucketVersioningInput{
		Bucket: new(s3test.Bucket), VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled},
	})
	must(t, err)
	h.wantDoctorReport(0, "AT RISK +keeps a version for each renewal")
	checkServerRestart(h, s.Kill, func() { s.Restart(t) })
}

func TestDmutexRefusesAnS3ServerThatIgnoresConditions(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	h := newHost(t, "s3://"+s3test.Bucket, s3test.Garage(t).Env()...)
	h.wantLockFails(69, "ignores the conditions of writes")
	h.wantDoctorReport(69, "BROKEN .*ignores the conditions of writes")
}
