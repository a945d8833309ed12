package etcd

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
)

// This file is the stored format, which doc/dev/formats/etcd.md describes. All clients must agree
// on it.

const formatVersion = 1

// ErrFormat is the error for a value that this version of distmutex can't read. Either a later
// version wrote it, or another program uses the prefix.
var ErrFormat = errors.New("unknown format")

// keyLayout is the prefix of all of a backend's etcd keys. Its methods build the keys below it.
type keyLayout string

// offset is the key of the number that is added to revisions to make tokens.
func (l keyLayout) offset() string { return string(l) + "offset" }

// locks returns the common beginning of the keys of all locks whose names begin with prefix.
func (l keyLayout) locks(prefix string) string { return string(l) + "locks/" + url.PathEscape(prefix) }

func (l keyLayout) lock(key string) lockKeys { return lockKeys(l.locks(key) + "/") }

// lockOf returns the name of the lock to which an etcd key belongs, and reports whether the key is
// an entry's.
func (l keyLayout) lockOf(key string) (string, bool) {
	escaped, rest, _ := strings.Cut(strings.TrimPrefix(key, l.locks("")), "/")
	name, err := url.PathUnescape(escaped)
	return name, err == nil && strings.HasPrefix(rest, "queue/")
}

// lockKeys is the common prefix of the etcd keys of one lock. Its methods build those keys.
type lockKeys string

func (k lockKeys) queue() string       { return string(k) + "queue/" }
func (k lockKeys) entry(s slot) string { return k.queue() + string(s) }

// readerSlotPrefix marks an entry's key as a reader's, and includes the version of the rules for
// readers.
//
// Keys with this prefix sort after all other entry keys, so a single range covers the entries that
// a reader has to wait for.
const readerSlotPrefix = "~read1/"

// keyRange is the half-open range of keys [from, to).
type keyRange struct{ from, to string }

func prefixRange(prefix string) keyRange { return keyRange{prefix, clientv3.GetPrefixRangeEnd(prefix)} }

// exclusive is the part of the queue without the readers.
func (k lockKeys) exclusive() keyRange { return keyRange{k.queue(), k.queue() + readerSlotPrefix} }

// barrier returns the key of the entry that keeps new readers out for the rest of a revoked
// reader's term.
func (k lockKeys) barrier(owner ownerDigest) string { return k.entry("revoked-" + slot(owner)) }

// spent returns the key that marks an owner as spent: it was revoked or has transferred its lease.
func (k lockKeys) spent(owner ownerDigest) string { return string(k) + "spent/" + string(owner) }

// offset returns the key of the lock's own offset. That key exists only for offsets above
// maxSharedOffset.
func (k lockKeys) offset() string { return string(k) + "offset" }

// maxSharedOffset is the largest token offset that all locks share. A larger offset is stored per
// lock, so that one caller that asks for a token near MaxToken can't use up the tokens of all other
// locks.
const maxSharedOffset = 3 << 51

// ownerDigest is a hash that is stored in place of an owner, which is a secret.
type ownerDigest string

func digestOf(l backend.Lease) ownerDigest {
	sum := sha256.Sum256([]byte(l.Key + "\x00" + l.Owner))
	return ownerDigest(hex.EncodeToString(sum[:16]))
}

// leaseID is the ID of an etcd lease. It is stored in hexadecimal, as etcdctl takes it.
type leaseID int64

func (id leaseID) MarshalText() ([]byte, error) { return strconv.AppendInt(nil, int64(id), 16), nil }

func (id *leaseID) UnmarshalText(text []byte) error {
	n, err := strconv.ParseInt(string(text), 16, 64)
	*id = leaseID(n)
	return err
}

// seconds is the length of an etcd lease.
type seconds int64

func roundUpToSeconds(d time.Duration) seconds { return seconds((d + time.Second - 1) / time.Second) }

func (s seconds) duration() time.Duration { return time.Duration(s) * time.Second }

// record is the value of an entry.
type record struct {
	Format int         `json:"v"`
	Owner  ownerDigest `json:"owner"`
	TTL    seconds     `json:"ttl"`           // the TTL of the etcd lease whose ID is in Term
	Term   leaseID     `json:"term"`          // the etcd lease that expires with the owner's term
	Park   leaseID     `json:"park,omitzero"` // the etcd lease that expires with the park

	// The entry's token is the field Token if that is set, and otherwise the entry's create
	// revision plus Offset. The revision is known only after the entry is written, so deriving the
	// token from it saves the usual grant a second write.
	Offset int64         `json:"offset,omitzero"`
	Token  backend.Token `json:"token,omitzero"`

	Revoked bool `json:"revoked,omitzero"`

	// Shown is the token that the holder passed with its description. It can differ from the
	// entry's token, since successive holds on one lease each have their own.
	Shown  backend.Token   `json:"shown,omitzero"`
	Holder *backend.Holder `json:"holder,omitzero"`
}

func (r record) encode() []byte {
	r.Format = formatVersion
	value, _ := json.Marshal(r) // validateHolder has checked the only field that can fail
	return value
}

// maxHolderBytes limits the size of a holder's description, since every waiter reads it.
const maxHolderBytes = 8 << 10

func validateHolder(by backend.Holder) error {
	switch text, err := json.Marshal(by); {
	case err != nil:
		return &backend.InvalidError{Field: "Holder", Reason: "has a time that JSON can't represent"}
	case len(text) > maxHolderBytes:
		return &backend.InvalidError{Field: "Holder", Reason: fmt.Sprintf("has %d bytes as JSON, more than %d", len(text), maxHolderBytes)}
	}
	return nil
}

// entry is a holder or a waiter, as it was read.
type entry struct {
	record
	key string

	// lease is the etcd lease that the entry is bound to: Term or Park, whichever lasts longer.
	lease leaseID

	// createRevision is the etcd revision at which the entry was created. The queue is ordered by
	// it.
	createRevision int64

	// modRevision is the etcd revision of the entry's last change. Every write of the entry is
	// conditional on it.
	modRevision int64
}

// decodeEntry decodes a stored entry. It returns nil if kv is nil.
func decodeEntry(kv *mvccpb.KeyValue) (*entry, error) {
	if kv == nil {
		return nil, nil
	}
	e := &entry{key: string(kv.Key), lease: leaseID(kv.Lease), createRevision: kv.CreateRevision, modRevision: kv.ModRevision}
	if err := json.Unmarshal(kv.Value, &e.record); err != nil || e.Format != formatVersion {
		return nil, formatError(e.key, e.Format)
	}
	return e, nil
}

func (e *entry) token() backend.Token {
	return cmp.Or(e.Token, backend.Token(e.createRevision+e.Offset))
}

// isReader reports whether e exists and is a reader's entry.
func (e *entry) isReader() bool {
	return e != nil && strings.HasSuffix(e.key[:strings.LastIndexByte(e.key, '/')+1], "/"+readerSlotPrefix)
}

// shownToken returns the token that Inspect reports and Revoke expects.
func (e *entry) shownToken() backend.Token { return cmp.Or(e.Shown, e.token()) }

// belongsTo reports whether e exists and owner may use it.
func (e *entry) belongsTo(owner ownerDigest) bool { return e != nil && e.Owner == owner && !e.Revoked }

// encodeOffset pads the offset with zeros, so that etcd, which compares bytes, orders offsets
// numerically.
func encodeOffset(offset int64) []byte { return fmt.Appendf(nil, "%d:%016d", formatVersion, offset) }

// decodeOffset decodes a stored offset. It returns zero if kv is nil.
func decodeOffset(kv *mvccpb.KeyValue) (int64, error) {
	if kv == nil {
		return 0, nil
	}
	before, digits, _ := strings.Cut(string(kv.Value), ":")
	version, _ := strconv.Atoi(before)
	offset, err := strconv.ParseUint(digits, 10, 54)
	if version != formatVersion || err != nil || len(digits) != 16 {
		return 0, formatError(string(kv.Key), version)
	}
	return int64(offset), nil
}

func formatError(key string, version int) error {
	if version > formatVersion {
		return fmt.Errorf("%w: %q has format %d, and this release knows only format %d; upgrade this program", ErrFormat, key, version, formatVersion)
	}
	return fmt.Errorf("%w: %q was not written by distmutex; give the locks a prefix of their own", ErrFormat, key)
}
