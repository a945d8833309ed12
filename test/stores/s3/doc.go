// Package s3 tests the backend for S3 on real servers: MinIO, and Garage, which it must refuse.
// With -short nothing runs.
package s3
