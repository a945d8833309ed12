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

// These define format 1 of the objects, which is stored: see doc/dev/formats/objects.md.
const (
	subfolder = "distmutex-v1/"
	maxLabel  = 64
	keyField  = "distmutex-key" // of the user-defined metadata
)

// maxPrefix keeps an object's name well below S3's limit of 1024 bytes.
const maxPrefix = 512

// folder is the beginning of the names of all objects of a backend.
type folder string

func newFolder(prefix string) (folder, error) {
	if prefix == "" {
		return subfolder, nil
	}
	invalid := func(reason string) (folder, error) { return "", &backend.InvalidError{Field: "Prefix", Reason: reason} }
	switch {
	case len(prefix) > maxPrefix:
		return invalid(fmt.Sprintf("has %d bytes, more than %d", len(prefix), maxPrefix))
	case !utf8.ValidString(prefix) || strings.ContainsFunc(prefix, unicode.IsControl):
		return invalid("is not UTF-8, or has a control character")
	}
	prefix = strings.TrimSuffix(prefix, "/")
	for part := range strings.SplitSeq(prefix, "/") {
		if part == "" || part == "." || part == ".." { // servers and proxies resolve or refuse these
			return invalid(`begins with a slash, or has a part that is empty, "." or ".."`)
		}
	}
	return folder(prefix + "/" + subfolder), nil
}

// object returns the name of a key's object. A key can't be the name itself, since it may be too
// long, invalid UTF-8, or a path. So a digest identifies it, even on a server that ignores case.
func (f folder) object(key string) string {
	return fmt.Sprintf("%s.%x", f.start(key), sha256.Sum256([]byte(key)))
}

// start returns the beginning of the objects' names for all keys that begin with prefix. It ends
// with a label, which lets people recognize a key and lets a listing skip most other keys.
func (f folder) start(prefix string) string {
	label := []byte(prefix[:min(len(prefix), maxLabel)])
	for i, c := range label {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-':
		default:
			label[i] = '_'
		}
	}
	return string(f) + string(label)
}

var baseName = regexp.MustCompile(`^[\w-]+\.[0-9a-f]+$`)

// owns reports whether name has the form of the name of a key's object.
func (f folder) owns(name string) bool {
	base, ok := strings.CutPrefix(name, string(f))
	_, digest, _ := strings.Cut(base, ".")
	return ok && len(digest) == 2*sha256.Size && baseName.MatchString(base)
}

// metadataOf returns the metadata of a key's object. The longest key takes 1366 of the 2048 bytes
// that S3 allows.
func metadataOf(key string) map[string]string {
	return map[string]string{keyField: base64.RawURLEncoding.EncodeToString([]byte(key))}
}

// keyOf returns the key of an object, and false if the metadata does not belong to its name.
func (f folder) keyOf(name string, metadata map[string]string) (string, bool) {
	key, err := base64.RawURLEncoding.DecodeString(metadata[keyField])
	return string(key), err == nil && f.object(string(key)) == name
}
