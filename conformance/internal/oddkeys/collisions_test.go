package oddkeys_test

import (
	"crypto/fips140"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"fmt"
	"hash"
	"hash/adler32"
	"hash/crc32"
	"hash/crc64"
	"hash/fnv"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/conformance/internal/oddkeys"
)

// truncatedHash returns a function that computes the first bytes of a text's hash.
func truncatedHash(bytes int, h hash.Hash) func(string) string {
	return func(text string) string {
		h.Reset()
		h.Write([]byte(text))
		return string(h.Sum(nil)[:bytes])
	}
}

func polynomialHash(base uint64) func(string) string {
	return func(text string) string {
		var sum uint64
		for _, b := range []byte(text) {
			sum = sum*base + uint64(b)
		}
		return fmt.Sprint(sum)
	}
}

func TestCollisionsCollide(t *testing.T) {
	hashes := map[string]func(string) string{
		"CRC-32":                         truncatedHash(4, crc32.NewIEEE()),
		"CRC-32C":                        truncatedHash(4, crc32.New(crc32.MakeTable(crc32.Castagnoli))),
		"CRC-64 (ISO)":                   truncatedHash(8, crc64.New(crc64.MakeTable(crc64.ISO))),
		"CRC-64 (ECMA)":                  truncatedHash(8, crc64.New(crc64.MakeTable(crc64.ECMA))),
		"Adler-32":                       truncatedHash(4, adler32.New()),
		"FNV-1 of 32 bits":               truncatedHash(4, fnv.New32()),
		"FNV-1a of 32 bits":              truncatedHash(4, fnv.New32a()),
		"FNV-1a of 64 bits":              truncatedHash(8, fnv.New64a()),
		"a polynomial of 31, as in Java": polynomialHash(31),
		"a polynomial of 33, as in djb2": polynomialHash(33),
		"the first 32 bits of SHA-256":   truncatedHash(4, sha256.New()),
		"the first 32 bits of SHA-1":     truncatedHash(4, sha1.New()),
		"the first 32 bits of MD5":       truncatedHash(4, md5.New()),
	}
	all := oddkeys.Collisions("unique")
	if len(all) != len(hashes) {
		t.Fatalf("got %d collisions, want %d", len(all), len(hashes))
	}
	for _, c := range all {
		sum := hashes[c.Hash]
		if c.A == c.B || sum(c.A) != sum(c.B) || !strings.Contains(c.A, "unique") || !strings.Contains(c.B, "unique") {
			t.Errorf("%s: %q and %q are no collision of unique keys", c.Hash, c.A, c.B)
		}
	}
}

// With GODEBUG=fips140=only, SHA-1 and MD5 panic. A process reads that setting at its start.
func TestCollisionsAreFoundInStrictFIPSMode(t *testing.T) {
	if fips140.Enforced() {
		oddkeys.Collisions("unique")
		return
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "GODEBUG=fips140=only")
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
