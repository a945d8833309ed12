package guard

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
)

// The names of the guard's keys are part of the stored format, so all clients must agree on them.
// Like all side keys they contain a NUL, but they belong to no lock.
const (
	// ListsKey is the key of the lists of nodes that are in use, on a node of a quorum.
	ListsKey = "distmutex:1:lists\x00"

	// NodeRecordKey is the key of the record on a node of a quorum.
	NodeRecordKey = "distmutex:1:node\x00"

	// tenuresKey begins the keys on any other server, since users have a key pattern for it.
	tenuresKey = "distmutex:1:tenures\x00"

	keyPrefix = tenuresKey + "{0}2:"
)

// keyNames are the guard's keys on one server. A node of a quorum has no ledger.
type keyNames struct{ record, floor, checked, ledger string }

func (k keyNames) hasLedger() bool { return k.ledger != "" }

var (
	guardKeys = keyNames{keyPrefix + "record", keyPrefix + "floor", keyPrefix + "checked:", keyPrefix + "ledger"}
	nodeKeys  = keyNames{record: NodeRecordKey, floor: NodeRecordKey + "floor", checked: NodeRecordKey + ":checked:"}
)

// unknownID stands for an ID that a client was not allowed to read.
const unknownID = "-"

// record is a value that guarded clients store in a database. It lets them notice when the data
// were lost, were replaced by older data, or belong to another server. Its times are by the
// server's clock, and a zero time means that the event was long ago or has never happened.
type record struct {
	runID      string        // the run_id of the server process into which the record was written
	replID     string        // the server's replication ID, which changes at a promotion
	generation string        // random, and new whenever locks may have been lost
	serverTime time.Time     // when the generation began
	clientTime time.Time     // the same moment by the clock of the client that began the generation
	maxTTL     time.Duration // the longest TTL in use; on a quorum, the largest MaxTTL of any client

	// The record of a quorum's node has none of the fields below: older clients would overwrite it.

	primarySince time.Time // the server has been the primary since this time at the latest
	replicas     int       // it had this many replicas at primarySince, as far as a client has checked
	elections    int       // how often it has run REPLICAOF
	cutOff       cutOff

	lostAt  time.Time     // when locks may last have been lost
	lostTTL time.Duration // their leases end this long after lostAt
	cause   lossCause

	ledgerSince time.Time // when clients began the ledger; zero if there is none
	evicted     bool      // the server has evicted keys
}

func (r record) wasDeclaredNew() bool { return r.serverTime.IsZero() }
func (r record) exists() bool         { return r.generation != "" }
func (r record) isCutOff() bool       { return r.cutOff.lasts }
func (r record) asksForLedger() bool  { return !r.ledgerSince.IsZero() }

// isReplacedBy reports whether r exists, and the other record is missing or has another generation.
func (r record) isReplacedBy(other record) bool {
	return r.exists() && r.generation != other.generation
}

// beforeAllLeases is the ledgerSince of a ledger that has begun with its generation, and so lacks no lease.
// It is stored as 1, since 0 means that there is no ledger.
func beforeAllLeases() time.Time { return time.UnixMicro(1) }

// cutOff says whether all replicas of a primary have fallen silent, so that it may have been replaced.
type cutOff struct {
	lasts     bool
	elections int // the server's count of REPLICAOF when they fell silent
}

// stored returns the number in a record's text: 0 unless the cut-off lasts, and otherwise one more than the count.
func (c cutOff) stored() int64 {
	if !c.lasts {
		return 0
	}
	return int64(c.elections) + 1
}

func parseCutOff(stored int64) cutOff {
	if stored == 0 {
		return cutOff{}
	}
	return cutOff{lasts: true, elections: int(stored - 1)}
}

// lossCause says why a server may have lost locks. Its values are stored.
type lossCause int

const (
	noLoss lossCause = iota
	restarted
	failedOver
	emptied
	evicting
)

// noteLoss records that leases of up to ttl may have been lost at the given time. It never shortens
// a pause.
func (r *record) noteLoss(at time.Time, ttl time.Duration, cause lossCause) {
	end := later(r.lostAt.Add(r.lostTTL), at.Add(ttl))
	if at.After(r.lostAt) {
		r.lostAt = at
		r.cause = cause
	}
	r.lostTTL = (end.Sub(r.lostAt) + time.Millisecond - 1).Truncate(time.Millisecond)
}

// String returns the stored form: six fields, and then name=number for each other field that is set.
func (r record) String() string {
	words := []string{r.runID, r.replID, r.generation}
	for _, n := range []int64{micros(r.serverTime), micros(r.clientTime), r.maxTTL.Milliseconds()} {
		words = append(words, strconv.FormatInt(n, 10))
	}
	add := func(name string, n int64) {
		if n != 0 {
			words = append(words, name+"="+strconv.FormatInt(n, 10))
		}
	}
	add("primary", micros(r.primarySince))
	add("replicas", int64(r.replicas))
	add("elections", int64(r.elections))
	add("cutoff", r.cutOff.stored())
	add("lost", micros(r.lostAt))
	add("lostTTL", r.lostTTL.Milliseconds())
	add("cause", int64(r.cause))
	add("ledger", micros(r.ledgerSince))
	if r.evicted {
		add("evicted", 1)
	}
	return strings.Join(words, " ")
}

// parseRecord parses a record. It returns the zero record, which matches no server, if the text is
// malformed or has a TTL that no client can have.
func parseRecord(text string) record {
	words := strings.Fields(text)
	if len(words) < 6 {
		return record{}
	}
	n := make(map[string]int64)
	for i, word := range words[3:] {
		name, digits, _ := strings.Cut(word, "=")
		if i < 3 {
			name, digits = [...]string{"server", "client", "ttl"}[i], word
		}
		var err error
		if n[name], err = strconv.ParseInt(digits, 10, 64); err != nil || n[name] < 0 {
			return record{}
		}
	}
	if max(n["ttl"], n["lostTTL"]) > backend.MaxTTL.Milliseconds() {
		return record{}
	}
	return record{
		runID: words[0], replID: words[1], generation: words[2],
		serverTime: timeFromMicros(n["server"]), clientTime: timeFromMicros(n["client"]), maxTTL: time.Duration(n["ttl"]) * time.Millisecond,
		primarySince: timeFromMicros(n["primary"]), replicas: int(n["replicas"]), elections: int(n["elections"]), cutOff: parseCutOff(n["cutoff"]),
		lostAt: timeFromMicros(n["lost"]), lostTTL: time.Duration(n["lostTTL"]) * time.Millisecond, cause: lossCause(n["cause"]),
		ledgerSince: timeFromMicros(n["ledger"]), evicted: n["evicted"] > 0,
	}
}

func micros(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMicro()
}

func timeFromMicros(us int64) time.Time {
	if us == 0 {
		return time.Time{}
	}
	return time.UnixMicro(us)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// The rest of this file reads the stored format that precedes the record: a list of tenures, each of which is one
// server's unbroken time as a primary. It spares a server a quarantine that it has had already.

// tenuresTimeout limits the reading of tenures, since a cluster's common list may be on a shard that
// does not answer.
const tenuresTimeout = time.Second

// readTenures returns when the server's tenure began according to a stored list, or nil.
func (g *Guard) readTenures(ctx context.Context, s snapshot) *time.Time {
	ctx, cancel := context.WithTimeout(ctx, tenuresTimeout)
	defer cancel()
	keys := []string{tenuresKey}
	if s.info.InCluster() {
		tagged, _, _ := strings.Cut(s.keys.record, "}")
		keys = []string{tagged + "}", tenuresKey} // the shard's own list, and the common one
	}
	for _, key := range keys {
		get := goredis.NewStringCmd(ctx, "get", key)
		if g.Client.Do(ctx, get) != nil {
			return nil
		}
		if since := s.tenureIn(get.Val(), g.Replicas); since != nil {
			return since
		}
	}
	return nil
}

// tenureIn returns when the server's tenure began according to a list, or nil if the list does not
// have the tenure. A zero time means that the server was declared new.
func (s snapshot) tenureIn(list string, replicas int) *time.Time {
	newest := func(name string) (int64, bool) {
		_, rest, _ := strings.Cut(list, name+" ")
		digits, _, whole := strings.Cut(rest, "\n")
		n, err := strconv.ParseInt(digits, 10, 50)
		return n, whole && err == nil
	}
	name := fmt.Sprintf("%s/%d", s.replID, replicas)
	millis, listed := newest(name)
	elections, counted := newest(name + "/elections")
	electedAgain := counted && s.wasElectedSince(int(elections))
	if !listed || electedAgain {
		return nil
	}
	return new(timeFromMicros(millis * 1000))
}
