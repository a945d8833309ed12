package conformance

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var keyChecks = []check{
	{"keys/any-bytes", 15, "A key is any 1 to 1024 bytes without NUL, and comes back as it was given.", 0, anyBytes},
	{"keys/apart", 1, "Keys that differ in anything at all are different locks.", 0, keysApart},
	{"owners/whole", 3, "Owners are compared whole: one that only resembles the holder neither renews, releases nor acquires its lease.", 0, ownersWhole},
}

// odd are bytes that mean something to some parser, glob, hash-tag rule or
// encoding. Each ends a key of its own.
var odd = []string{
	"", " ", "\n", "\r\n", "\t", ":", "::", "/", "//", "/..", ".", "*", "?", "[a]", "%", "%s", "%00", "\\", "\\0", "'", `"`, ";--",
	"{", "}", "{}", "{a}", "}{", "{{a}}", "$", "#", "|", "_", "-", "+", "%20", "a", "A", "ä", "a\u0308", "\x7f", "\x80", "\xff\xfe", "\u202e", "0", "00", "-1",
	":token", ":fence", ":counter", ":queue", ":lock", ":owner", ":wait", ":dead", "-queue", ".token", "{}:token", ":1", ":1:token",
}

// oddKeys returns keys that contain key, and differ in little.
func oddKeys(key string) []string {
	var keys []string
	for _, s := range odd {
		keys = append(keys, key+s)
	}
	filler := strings.Repeat("k", backend.MaxKey-len(key)-1)
	keys = append(keys,
		"{"+key+"}", "{"+key, "}"+key, "\xff"+key, " "+key, // and what comes before a key
		"a:b"+key, "a:"+"b:"+key, "a"+":"+key+"b", // parts that meet elsewhere
		key+filler, key+filler+"1", key+filler+"2") // the longest
	return keys
}

func anyBytes(t *trial) {
	for _, key := range oddKeys(t.key) {
		want := t.lease(long)
		want.Key = key
		got := t.acquire(t.b, want)
		if got.Key != key || got.Owner != want.Owner {
			t.Errorf("Acquire of %q: key %q and owner, want both as asked", key, got.Key)
		}
		t.renew(t.b, got)
		t.release(t.b, got)
	}
}

func keysApart(t *trial) {
	var all []backend.Lease
	for _, key := range oddKeys(t.key) {
		want := t.lease(long)
		want.Key = key
		got, err := t.tryAcquire(t.b, want)
		if errors.Is(err, backend.ErrHeld) {
			t.Fatalf("two keys are one lock: %s", collision(t, key, all))
		}
		if err != nil {
			t.Fatalf("Acquire of %q beside %d other keys: %v, want a grant", key, len(all), err)
		}
		all = append(all, got)
	}
	// A lease that is lost after its term proves nothing.
	judge := func(call string, held backend.Lease, err error) {
		t.Helper()
		if errors.Is(err, backend.ErrLost) && held.Ended(time.Now()) {
			t.notChecked("the calls were so slow that a term ended")
		}
		if err != nil {
			t.Fatalf("%s by the holder: %v, want nil", call, err)
		}
	}
	for i, held := range all {
		if i > 0 { // the last Release has not harmed it
			renewed := held
			renewed.Start = time.Now()
			judge("Renew", held, t.persist(func() error { return t.b.Renew(t.ctx, renewed) }))
			held = renewed
		}
		judge("Release", held, t.tryRelease(t.b, held))
	}
}

// collision names a key that was refused, and the one by whose release it can be had.
func collision(t *trial, key string, all []backend.Lease) string {
	name := func(key string) string {
		if len(key) > 200 {
			return fmt.Sprintf("%d bytes that end with %q", len(key), key[len(key)-5:])
		}
		return strconv.Quote(key)
	}
	for _, held := range all {
		_ = t.tryRelease(t.b, held)
		want := t.lease(long)
		want.Key = key
		if _, err := t.tryAcquire(t.b, want); err == nil {
			return name(held.Key) + " and " + name(key)
		}
	}
	return name(key) + " and another"
}

func ownersWhole(t *trial) {
	for i := range alike {
		// Each with the first, and with the next.
		unlike(t, alike[i], alike[(i+1)%len(alike)])
		if i > 1 {
			unlike(t, alike[0], alike[i])
			unlike(t, alike[i], alike[0])
		}
	}
}

// alike are owners that some comparison may take for each other. The # stands
// for what makes the owners of one attempt unique.
var alike = []string{
	"#worker-1", "#worker-10", "#worker-", "#WORKER-1", "#worker-1 ", "#worker-1\n", "#worker-1\x00", "#worker-1\x00a",
	"#worker-*", "#worker-?", "#.*", "#%", "1#", "01#", "1.0#", " 1#", "#\xff", "#\xfe", "#\xc3\xa4",
	"#" + strings.Repeat("x", 300), "#" + strings.Repeat("x", 301),
}

// unlike checks that other is not taken for the holder.
func unlike(t *trial, owner, other string) {
	t.Helper()
	t.key += "'"
	mine := t.lease(long)
	unique := strings.NewReplacer("#", mine.Owner)
	mine.Owner = unique.Replace(owner)
	mine, err := t.tryAcquire(t.b, mine)
	if err != nil {
		t.Fatalf("Acquire of a free key by the owner %q (# stands for random letters): %v, want a grant, as an owner is any bytes", owner, err)
	}
	theirs := mine
	theirs.Owner = unique.Replace(other)
	if _, err := t.tryAcquire(t.peer, theirs); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("Acquire by the owner %q while %q holds: %v, want ErrHeld", other, owner, err)
	}
	t.lost("Renew by a similar owner", func() error { return t.peer.Renew(t.ctx, theirs) })
	t.lostRelease("by a similar owner", t.peer, theirs)
	t.renew(t.b, mine)
	t.release(t.b, mine)
}
