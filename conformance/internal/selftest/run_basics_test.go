package selftest_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// beginnerMistakes are typical of a first backend. The suite should report them in this order.
var beginnerMistakes = []struct {
	slip       casMistake
	rule, says string
}{
	{"returns only a token", "acquire/grant", "return its argument want"},
	{"formats errors with %v", "exclusion/one-holder", "the text of backend.ErrHeld, but errors.Is does not find that error in it. Wrap errors with %w"},
	{"refuses its holder", "acquire/repeat", "Acquire by the owner that holds the key"},
	{"drops Start", "acquire/start", "the grant has no Start"},
	{"calls every Release of a free key a loss", "release/repeat", "backend.ReleaseAnswer"},
	{"forgets a free key's token", "tokens/over-release", "keep a key's last token"},
	{"validates nothing", "input/key", "Lease.Validate"},
	{"ignores its context", "cancel/dead-context", "backend.WrapError"},
	{"returns bare errors", "errors/text", "backend.WrapError"},
}

// beginnerBackend is a minimal backend with the bugs in beginnerMistakes[fixedMistakes:].
type beginnerBackend struct {
	fixedMistakes int

	mu      sync.Mutex
	records map[string]beginnerRecord
}

type beginnerRecord struct {
	owner string
	token backend.Token
	end   time.Time
}

func (b *beginnerBackend) has(m casMistake) bool {
	for _, s := range beginnerMistakes[b.fixedMistakes:] {
		if s.slip == m {
			return true
		}
	}
	return false
}

func (b *beginnerBackend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	err := b.update(ctx, "acquire", want, func(r *beginnerRecord) error {
		switch {
		case r.owner == "" && r.token == backend.MaxToken:
			return errNoToken
		case r.owner == "":
			r.owner = want.Owner
			r.token++
		case r.owner != want.Owner, b.has("refuses its holder"):
			return backend.ErrHeld
		}
		r.extend(want)
		want.Token = r.token
		return nil
	})
	switch {
	case err != nil:
		return backend.Lease{}, err
	case b.has("returns only a token"):
		return backend.Lease{Token: want.Token}, nil
	case b.has("drops Start"):
		want.Start = time.Time{}
	}
	return want, nil
}

func (b *beginnerBackend) Renew(ctx context.Context, held backend.Lease) error {
	return b.update(ctx, "renew", held, func(r *beginnerRecord) error {
		if r.owner != held.Owner {
			return backend.ErrLost
		}
		r.extend(held)
		return nil
	})
}

func (b *beginnerBackend) Release(ctx context.Context, held backend.Lease) error {
	return b.update(ctx, "release", held, func(r *beginnerRecord) error {
		switch {
		case r.owner == held.Owner && b.has("forgets a free key's token"):
			*r = beginnerRecord{}
		case r.owner == held.Owner:
			*r = beginnerRecord{token: r.token}
		case b.has("calls every Release of a free key a loss"):
			return backend.ErrLost
		default:
			return backend.ReleaseAnswer(held, r.owner != "")
		}
		return nil
	})
}

func (r *beginnerRecord) extend(l backend.Lease) {
	r.token = max(r.token, l.Token)
	if end := time.Now().Add(l.TTL); end.After(r.end) {
		r.end = end
	}
}

func (b *beginnerBackend) update(ctx context.Context, op string, l backend.Lease, change func(*beginnerRecord) error) error {
	if err := l.Validate(); err != nil && !b.has("validates nothing") {
		return err
	}
	if err := ctx.Err(); err != nil && !b.has("ignores its context") {
		return b.wrap(ctx, op, l.Key, err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.records[l.Key]
	if !time.Now().Before(r.end) {
		r.owner = ""
	}
	if err := change(&r); err != nil {
		return b.wrap(ctx, op, l.Key, err)
	}
	b.records[l.Key] = r
	return nil
}

func (b *beginnerBackend) wrap(ctx context.Context, op, key string, err error) error {
	switch {
	case b.has("formats errors with %v"):
		return fmt.Errorf("%s %s: %v", op, key, err)
	case b.has("returns bare errors"):
		return err
	}
	return backend.WrapError(ctx, op, key, "", err)
}

func beginnerGuest(mended int) string { return fmt.Sprint("hasty, with slips mended: ", mended) }

func init() {
	for mended := range len(beginnerMistakes) + 1 {
		guestHarnesses[beginnerGuest(mended)] = suite.Harness{New: func(testing.TB) backend.Backend {
			return &beginnerBackend{fixedMistakes: mended, records: make(map[string]beginnerRecord)}
		}}
	}
}

// As an author fixes one mistake after another, each run must report just the next mistake.
func TestFirstMessageNamesTheFirstMistake(t *testing.T) {
	for mended, s := range beginnerMistakes {
		out, passed := runSuiteInChild(t, beginnerGuest(mended))
		_, failure, _ := strings.Cut(out, "broken rule ")
		failure, _, _ = strings.Cut(failure, "=== RUN")
		if passed || strings.Count(out, "broken rule") != 1 || !strings.HasPrefix(failure, s.rule+": ") || !strings.Contains(failure, s.says) {
			t.Errorf("a backend that %s: want one failure, of %s, that says %q\n%s", s.slip, s.rule, s.says, out)
		}
		basic := s.rule != "errors/text"
		if halted := strings.Contains(reportText(out), "mend "+s.rule+" first"); halted != basic {
			t.Errorf("a backend that %s: the run ended at %s: %v, want %v\n%s", s.slip, s.rule, halted, basic, reportText(out))
		}
	}
	if out, passed := runSuiteInChild(t, beginnerGuest(len(beginnerMistakes))); !passed {
		t.Errorf("the mended backend fails\n%s", out)
	}
}

// rejectsRenewInSameSecond plants a bug: Renew returns ErrLost if the rounded expiry is unchanged.
func rejectsRenewInSameSecond(f *faultyBackend) {
	var ends sync.Map
	f.renew = func(ctx context.Context, held backend.Lease) error {
		err := f.Backend.Renew(ctx, held)
		end := time.Now().Add(held.TTL).Unix()
		if before, _ := ends.Swap(held.Owner, end); err == nil && before == end {
			return backend.ErrLost
		}
		return err
	}
}

// queuesReadersAsWriters plants a bug: a waiting reader gets the key only when nobody holds it.
func queuesReadersAsWriters(f *faultyBackend) {
	f.wait = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		reader := want.Reader
		want.Reader = false
		got, err := f.Backend.Wait(ctx, want)
		got.Reader, got.Shared = reader, reader && err == nil
		return got, err
	}
}

// subtleMistakes are bugs that each make several cases fail, of which only one names the cause.
var subtleMistakes = map[string]struct {
	plant     func(*faultyBackend)
	run, says string
}{
	"arms a timer on refusal": {armsTimerOnRefusal, "", "a refused Acquire must start no timer"},
	"counts changed rows":     {rejectsRenewInSameSecond, "", `"0 rows changed"`},
	"never renews": {func(f *faultyBackend) {
		f.renew = func(_ context.Context, l backend.Lease) error { return lostError("renew", l) }
	}, "", "broken rule renew/repeat"},
	"never releases": {func(f *faultyBackend) {
		f.release = func(_ context.Context, l backend.Lease) error { return lostError("release", l) }
	}, "", "broken rule release/frees"},
	"ends a lease with its Acquire": {acquireEndsWithContext, "", "a context limits only its call"},
	"ends a lease with its Wait":    {waitEndsWithContext, "", "part of law 2, validity"},
	"queues readers as writers":     {queuesReadersAsWriters, "/^share$", "broken rule share/after-writer"},
}

func init() {
	for name, m := range subtleMistakes {
		guestHarnesses[name] = faultyHarness(m.plant)
	}
}

func TestSimplestFailureComesFirst(t *testing.T) {
	effort.Full(t, "the suite on backends with planted faults")
	for name, m := range subtleMistakes {
		out, _ := runCasesInChild(t, m.run, name)
		failure := out[max(strings.Index(out, "broken rule "), 0):]
		if failure, _, _ = strings.Cut(failure, "=== RUN"); !strings.Contains(failure, m.says) {
			t.Errorf("the first failure of a backend that %s does not say %q\n%s", name, m.says, failure)
		}
	}
}

func TestKeyThatBlocksLongerKeysIsLeftToTheCaseAboutKeys(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			for i := range want.Key {
				if seen, _ := f.Backend.Inspect(ctx, want.Key[:i]); seen.Held {
					return backend.Lease{}, backend.ErrHeld
				}
			}
			return f.Backend.Acquire(ctx, want)
		}
	})
	for id, fails := range map[string]bool{"acquire/grant": false, "acquire/start": false, "exclusion/somebody": false, "keys/apart": true} {
		if r := recordCase(t, h, id); r.failed != fails {
			t.Errorf("case %s failed: %v, want %v\n%s", id, r.failed, fails, r)
		}
	}
}
