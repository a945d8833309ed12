package cas

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// MaxRecord is the size of the largest record, in bytes.
const MaxRecord = 16 << 10

const (
	recordFormat = 1

	// These keep a record below MaxRecord.
	maxTurnList    = 128
	maxRetired     = 16
	maxHolderBytes = 8 << 10 // bytes of JSON
)

// record is what is stored for a key. It is a released format: see doc/dev/formats/record.md.
type record struct {
	Format int           `json:"format"`
	Nonce  string        `json:"nonce"` // new in each write
	Token  backend.Token `json:"token"` // the largest so far

	Owner  string        `json:"owner,omitempty"` // a digest, as in TurnList and Retired
	First  backend.Token `json:"first,omitempty"`
	Term   period        `json:"term,omitzero"`
	Park   period        `json:"park,omitzero"`
	Holder *description  `json:"holder,omitempty"`

	// TurnList says who gets the next turns. It usually has at most the mark: the waiters are in a record
	// of their own (queue.go).
	TurnList []string `json:"queue,omitempty"`
	Turn     period   `json:"turn,omitzero"`     // the free key is reserved for TurnList[0]
	Retired  []string `json:"retired,omitempty"` // the last owners that were revoked or have transferred

	Keep  int64  `json:"keep_us,omitempty"` // by the store's clock: the record counts as used until then
	Sweep period `json:"sweep,omitzero"`    // of controlKey only: until the next sweep
}

// period is a time that has begun, and that every client can see end without a synchronized clock.
type period struct {
	Stamp  string `json:"stamp"`             // new whenever the period begins anew, and only then
	Length int64  `json:"length_ms"`         // counted from when a client first sees Stamp
	Ends   int64  `json:"ends_us,omitempty"` // by the store's clock; zero if it has none
}

func (p period) isSet() bool           { return p != period{} }
func (p period) length() time.Duration { return time.Duration(p.Length) * time.Millisecond }

func (p period) valid() bool {
	if !p.isSet() {
		return true
	}
	return p.Stamp != "" && p.Length > 0 && p.Length <= backend.MaxPark.Milliseconds() && p.Ends >= 0
}

// description is what Describe or Park has stored.
type description struct {
	Token backend.Token  `json:"token"` // of the hold: a lease may have several
	By    backend.Holder `json:"by"`
	Shown period         `json:"shown"`
}

// Turn returns the waiter for which a record reserves its free key, or "" if there is none. While
// readers hold the key, it returns the waiter that may be the next to join them. A waiter is a short
// text that is unique among all keys. A [Watcher] uses Turn to wake only that waiter.
func Turn(data []byte) string {
	if !bytes.Contains(data, []byte(`"queue"`)) { // the usual case, without parsing
		return ""
	}
	r, err := parseRecord(data)
	if err != nil || len(r.TurnList) == 0 {
		return ""
	}
	mayJoin := strings.HasPrefix(r.Owner, groupPrefix) && hasTilde(r.TurnList[0])
	if !r.Turn.isSet() && !mayJoin {
		return ""
	}
	return r.TurnList[0]
}

// parseRecord decodes a record. Its errors quote nothing of data, which anybody may have written.
func parseRecord(data []byte) (r record, err error) {
	if len(data) > MaxRecord {
		return record{}, damagedRecordError(fmt.Sprintf("it is larger than %d bytes", MaxRecord))
	}
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	err = d.Decode(&r)
	trailing := bytes.TrimSpace(data[d.InputOffset():])
	if err != nil || r.Format != recordFormat || len(trailing) > 0 {
		return record{}, wrongFormatError(data)
	}
	if flaw := r.flaw(); flaw != "" {
		return record{}, damagedRecordError(flaw)
	}
	return r, nil
}

// wrongFormatError returns the error for data that are no record of this format.
func wrongFormatError(data []byte) error {
	var head struct{ Format int }
	if json.Unmarshal(data, &head) == nil && head.Format > recordFormat {
		return fmt.Errorf("%w: it has format %d, and this version of distmutex knows format %d; upgrade this program", ErrBadRecord, head.Format, recordFormat)
	}
	return damagedRecordError("it is not the JSON of a lock")
}

func damagedRecordError(reason string) error {
	return fmt.Errorf("%w: %s; delete it from the store when nobody uses the lock", ErrBadRecord, reason)
}

// wrapWithKey names the key in an error of a call that reads other records than its own.
func wrapWithKey(key string, err error) error { return fmt.Errorf("%q: %w", key, err) }

// flaw says which rule of the format r breaks, or returns "".
func (r *record) flaw() string {
	owned := r.Owner != ""
	described := r.Holder != nil
	needsTurn := !owned && len(r.TurnList) > 0
	switch {
	case r.Nonce == "":
		return "it has no nonce"
	case r.Token <= 0 || r.Token > backend.MaxToken,
		r.First < 0 || r.First > r.Token,
		described && (r.Holder.Token < 0 || r.Holder.Token > backend.MaxToken):
		return "a token is out of range"
	case r.Keep < 0,
		!r.Term.valid(), !r.Park.valid(), !r.Turn.valid(), !r.Sweep.valid(),
		described && !r.Holder.Shown.valid():
		return "a period is out of range"
	case owned != r.Term.isSet(), !owned && (r.Park.isSet() || described):
		return "it has only a part of a lease"
	case r.Turn.isSet() != needsTurn, slices.Contains(r.TurnList, ""):
		return "its queue is inconsistent"
	case len(r.TurnList) > maxTurnList || len(r.Retired) > maxRetired:
		return "a list is too long"
	}
	return ""
}

// lastUse returns the latest time, in µs by the store's clock, that the record depends on. It returns
// false if a period has no end by that clock. The counter is the time of the last grant, or later.
func (r *record) lastUse() (int64, bool) {
	last := max(int64(r.Token), r.Keep)
	for _, p := range []period{r.Term, r.Park, r.Turn, r.Sweep} {
		if p.isSet() && p.Ends == 0 {
			return 0, false
		}
		last = max(last, p.Ends)
	}
	return last, true
}

// encode returns the text of r with a new nonce.
func (r record) encode() ([]byte, error) {
	r.Format = recordFormat
	r.Nonce = newStamp()
	data, err := json.Marshal(r)
	if err != nil || len(data) > MaxRecord { // only after another program has written the record
		return nil, damagedRecordError("it can't be written again")
	}
	return data, nil
}

// validateHolder refuses a description that does not fit into a record.
func validateHolder(by backend.Holder) error {
	data, err := json.Marshal(by)
	switch {
	case err != nil:
		return &backend.InvalidError{Field: "Holder", Reason: "can't be encoded: " + err.Error()}
	case len(data) > maxHolderBytes:
		return &backend.InvalidError{Field: "Holder", Reason: fmt.Sprintf("has %d bytes as JSON, more than %d", len(data), maxHolderBytes)}
	}
	return nil
}

// lastN returns the last n entries of a list, or all.
func lastN(list []string, n int) []string { return list[max(0, len(list)-n):] }

func newStamp() string { return rand.Text()[:16] }

// digest names an owner in a record. Others can read the record, and an owner is a secret.
func digest(owner string) string {
	sum := sha256.Sum256([]byte(owner))
	return base64.RawURLEncoding.EncodeToString(sum[:16])
}
