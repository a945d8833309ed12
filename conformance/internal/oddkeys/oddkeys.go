// Package oddkeys makes valid keys that a careless backend, store or layer would refuse or confuse.
package oddkeys

import (
	"strings"

	"github.com/distmutex/distmutex/backend"
)

// oddSuffixes are strings that are special to some parser, glob, hash-tag rule or encoding.
// Containing makes one key with each suffix.
var oddSuffixes = []string{
	"", " ", "\n", "\r\n", "\t", ":", "::", "/", "//", "/..", "/7", ".", "*", "?", "[a]", "%", "%s", "%00", "\\", "\\0", "'", `"`, ";--",
	"{", "}", "{}", "{a}", "}{", "{{a}}", "$", "#", "|", "_", "-", "+", "%20", "a", "A", "ä", "a\u0308", "\x7f", "\x80", "\x81", "\xff\xfe", "\u202e", "0", "00", "-1",
	":token", ":fence", ":counter", ":queue", ":lock", ":owner", ":wait", ":dead", "-queue", ".token", "{}:token", ":1", ":1:token",
}

// Containing returns keys that contain key, and differ only slightly from each other.
func Containing(key string) []string {
	var keys []string
	for _, s := range oddSuffixes {
		keys = append(keys, key+s)
	}
	filler := strings.Repeat("k", backend.MaxKey-len(key)-1)
	keys = append(keys,
		"{"+key+"}", "{"+key, "}"+key, "\xff"+key, " "+key, // odd prefixes
		"a:b"+key, "a:"+"b:"+key, "a"+":"+key+"b", // similar parts, joined in other ways
		key+filler, key+filler+"1", key+filler+"2") // the longest keys
	return keys
}
