package s3

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/distmutex/distmutex/backend"
)

// These constants define the stored format 1 of the objects, so all clients must agree on them: see
// doc/dev/formats/objects.md.
const (
	subfolder        = "distmutex-v1/"
	maxLabelBytes    = 64
	keyMetadataField = "distmutex-key" // the field of the user-defined metadata that holds the key
)

// maxPrefixBytes keeps an object's name well below S3's limit of 1024 bytes.
const maxPrefixBytes = 512

// folder is the prefix that all object names of a backend share.
type folder string

func newFolder(prefix string) (folder, error) {
	if prefix == "" {
		return subfolder, nil
	}
	invalid := func(reason string) (folder, error) { return "", &backend.InvalidError{Field: "Prefix", Reason: reason} }
	switch {
	case len(prefix) > maxPrefixBytes:
		return invalid(fmt.Sprintf("has %d bytes, more than %d", len(prefix), maxPrefixBytes))
	case !utf8.ValidString(prefix) || strings.ContainsFunc(prefix, unicode.IsControl):
		return invalid("is not UTF-8, or has a control character")
	}
	prefix = strings.TrimSuffix(prefix, "/")
	for part := range strings.SplitSeq(prefix, "/") {
		// Reject empty parts, "." and "..", since servers and proxies normalize or refuse paths
		// that contain them.
		if part == "" || part == "." || part == ".." {
			return invalid(`begins with a slash, or has a part that is empty, "." or ".."`)
		}
	}
	return folder(prefix + "/" + subfolder), nil
}

// objectName returns the name of a key's object. The key itself can't serve as the name, since it
// may be too long, invalid UTF-8, or a path. So the name ends with a digest of the key, which keeps
// keys distinct even on a server that ignores case.
func (f folder) objectName(key string) string {
	return fmt.Sprintf("%s.%x", f.namePrefix(key), sha256.Sum256([]byte(key)))
}

// namePrefix returns the common prefix of the object names of all keys that begin with prefix. The
// result ends with a label, which is the start of the key with special characters replaced. The
// label lets people recognize a key, and lets a listing skip most other keys.
func (f folder) namePrefix(prefix string) string {
	label := []byte(prefix[:min(len(prefix), maxLabelBytes)])
	for i, c := range label {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-':
		default:
			label[i] = '_'
		}
	}
	return string(f) + string(label)
}

var baseNamePattern = regexp.MustCompile(`^[\w-]+\.[0-9a-f]+$`)

// isLockObject reports whether name looks like a name that objectName returns.
func (f folder) isLockObject(name string) bool {
	base, ok := strings.CutPrefix(name, string(f))
	_, digest, _ := strings.Cut(base, ".")
	return ok && len(digest) == 2*sha256.Size && baseNamePattern.MatchString(base)
}

// metadataOf returns the metadata of a key's object. The longest key takes 1366 of the 2048 bytes
// that S3 allows.
func metadataOf(key string) map[string]string {
	return map[string]string{keyMetadataField: base64.RawURLEncoding.EncodeToString([]byte(key))}
}

// keyOf decodes the lock's key from an object's metadata. It returns false if the metadata is
// malformed, or if the key does not match the object's name.
func (f folder) keyOf(name string, metadata map[string]string) (string, bool) {
	key, err := base64.RawURLEncoding.DecodeString(metadata[keyMetadataField])
	return string(key), err == nil && f.objectName(string(key)) == name
}
