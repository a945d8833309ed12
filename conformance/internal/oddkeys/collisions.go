package oddkeys

import (
	"crypto/fips140"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/binary"
	"strconv"
)

// Collision is a pair of different texts that have the same hash.
type Collision struct {
	Hash string
	A, B string
}

// knownPairs are pairs of texts with equal hashes. They still collide if both get the same suffix,
// since these hashes keep no state besides their value. The pairs for CRCs, checksums and
// polynomials also still collide if a backend adds a prefix.
var knownPairs = []Collision{
	{"CRC-32", "plumless", "buckeroo"},
	{"CRC-32C", "mgdchjo", "ndcbdie"},
	{"CRC-64 (ISO)", "ckneoaekngcmagdhk", "gkneoaekigcmagdlj"},
	{"CRC-64 (ECMA)", "kaaaaodeknmhiacn", "cnjdfkocmibkiiic"},
	{"Adler-32", "bdb", "cbc"},
	{"FNV-1 of 32 bits", "creamwove", "quists"},
	{"FNV-1a of 32 bits", "costarring", "liquid"},
	{"FNV-1a of 64 bits", "8yn0iYCKYHlIj4-BwPqk", "GReLUrM4wMqfg9yzV3KQ"},
	{"a polynomial of 31, as in Java", "Aa", "BB"},
	{"a polynomial of 33, as in djb2", "Ez", "FY"},
}

// KnownCollisions returns pairs of texts that end with unique, and collide under a common hash
// function.
func KnownCollisions(unique string) []Collision {
	var all []Collision
	for _, c := range knownPairs {
		all = append(all, Collision{c.Hash, c.A + unique, c.B + unique})
	}
	return all
}

// Collisions returns the known collisions, and collisions of cryptographic hashes cut to 32 bits.
// Each call searches for the latter (about 30 ms), since adding unique would break a fixed pair.
func Collisions(unique string) []Collision {
	return append(KnownCollisions(unique),
		findCollision("the first 32 bits of SHA-256", unique, func(b []byte) [4]byte { sum := sha256.Sum256(b); return [4]byte(sum[:]) }),
		findCollision("the first 32 bits of SHA-1", unique, func(b []byte) [4]byte { sum := sha1.Sum(b); return [4]byte(sum[:]) }),
		findCollision("the first 32 bits of MD5", unique, func(b []byte) [4]byte { sum := md5.Sum(b); return [4]byte(sum[:]) }),
	)
}

// findCollision appends numbers to prefix until two of the resulting texts have the same hash. By
// the birthday bound, that takes about 100,000 numbers.
func findCollision(name, prefix string, hash func([]byte) [4]byte) Collision {
	type try struct{ sum, number uint32 }
	tried := make([]try, 1<<17) // a hash table that overwrites on conflict; faster than a map
	text := []byte(prefix)
	for n := uint32(1); ; n++ {
		text = strconv.AppendUint(text[:len(prefix)], uint64(n), 36)
		var bytes [4]byte
		fips140.WithoutEnforcement(func() { bytes = hash(text) }) // the hash protects nothing
		sum := binary.BigEndian.Uint32(bytes[:])
		earlier := &tried[sum%uint32(len(tried))]
		if earlier.number != 0 && earlier.sum == sum {
			return Collision{name, prefix + strconv.FormatUint(uint64(earlier.number), 36), string(text)}
		}
		*earlier = try{sum, n}
	}
}
