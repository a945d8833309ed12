// Package s3 tests the S3 backend on real servers. The backend must work on MinIO, and must refuse
// to use Garage. With -short no test runs.
package s3
