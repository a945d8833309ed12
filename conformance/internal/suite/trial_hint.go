package suite

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// These hints point to the helpers of package backend that implement a part of the contract.
const (
	validateHint = "begin Acquire, Renew, Release and Wait with a call of Lease.Validate, and return its error unchanged"

	wrapErrorHint = "return every error through backend.WrapError, which names the key and keeps the kinds of errors apart"

	releaseAnswerHint = "if Release does not find the key held by held.Owner, change nothing and return " +
		"backend.ReleaseAnswer(held, taken), where taken says that another owner has the key"
)

// returnWantHint is the advice for an Acquire that builds its result from scratch.
const returnWantHint = "Acquire has to return its argument want with only TTL and Token changed, so that Key, Owner and Start stay"

// readersTogetherHint is the advice for a queue that admits only one reader at a time.
const readersTogetherHint = "a reader at the head of the queue has to get the key while other readers hold it, without waiting for their Release"

// hintByCase gives the usual fix for the failure of a case.
var hintByCase = map[string]string{
	"acquire/grant": returnWantHint,
	"acquire/start": returnWantHint + ". The holder counts its term from Start: " +
		"without a Start the lease is over at once, and with a later Start the holder relies on it for too long",
	"acquire/repeat": "a caller whose reply was lost sends its Acquire again. " +
		"If want.Owner holds the key already, grant the key again, with the token that it has",
	"exclusion/one-holder": "while another owner holds the key, Acquire has to return an error that wraps backend.ErrHeld",
	"renew/foreign":        "unless held.Owner holds the key, Renew has to change nothing and return an error that wraps backend.ErrLost",
	"renew/repeat": "a Renew may write the very values that the store has. Don't take \"0 rows changed\" for a loss: " +
		"count the rows that match",
	"tokens/over-release": "keep a key's last token when its lease ends, or take all tokens from one counter",
	"cancel/dead-context": "check ctx.Err() before doing anything, and " + wrapErrorHint,

	"release/foreign":       releaseAnswerHint,
	"release/repeat":        releaseAnswerHint,
	"release/never-granted": releaseAnswerHint,
	"release/spares-next":   releaseAnswerHint,
	"release/after-expiry":  releaseAnswerHint,
	"release/after-renewal": releaseAnswerHint,
	"release/taken":         releaseAnswerHint,

	"acquire/refused-term": "a refused Acquire must start no timer and set no expiry",
	"expiry/calls":         "compare the owner and write in one atomic step: a script, one statement or a conditional write",
	"expiry/retaken":       "whatever removes expired leases has to check the expiry again, in the step in which it removes one",
	"churn/cancels":        "a call that is cancelled has to give its connection back to the pool, or close it and make room for another",

	"share/after-writer":  readersTogetherHint,
	"share/writer-leaves": "if share/after-writer fails too, the writer is not to blame: " + readersTogetherHint,

	"cancel/abandoned": "write a lease and its expiry in one request",
	"cancel/race":      "an Acquire that is still on its way must not lock the key after its owner's Release",

	"keys/collisions": "if the store needs short names, use all of SHA-256, or store the key too and compare it",
	"edge/token":      "if a free key's last token is backend.MaxToken, Acquire has to return an error",
	"edge/term":       "if the store has a largest term of its own, implement backend.TTLLimiter",

	"input/key":   validateHint,
	"input/owner": validateHint,
	"input/ttl":   validateHint,
	"input/token": validateHint,

	"errors/kinds":     wrapErrorHint,
	"errors/text":      wrapErrorHint,
	"lost/unavailable": wrapErrorHint,
}

// hintFor returns advice on a failure, or "". args are the arguments of the failure's message.
func hintFor(id string, args []any) string {
	for _, arg := range args {
		if err, ok := arg.(error); ok && sentinelOnlyInText(err) != "" {
			return fmt.Sprintf("the error has the text of %s, but errors.Is does not find that error in it. "+
				"Wrap errors with %%w instead of %%v, or with backend.WrapError", sentinelOnlyInText(err))
		}
	}
	return hintByCase[id]
}

// sentinelNames names the errors that callers look for with errors.Is.
var sentinelNames = map[error]string{
	backend.ErrHeld:          "backend.ErrHeld",
	backend.ErrLost:          "backend.ErrLost",
	backend.ErrUnavailable:   "backend.ErrUnavailable",
	cas.ErrConflict:          "cas.ErrConflict",
	context.Canceled:         "context.Canceled",
	context.DeadlineExceeded: "context.DeadlineExceeded",
}

// sentinelOnlyInText returns the name of a sentinel whose text is in err although err does not wrap
// it, or "". If err wraps any sentinel, the result is "": err may then be hiding another sentinel
// on purpose, as backend.WrapError hides a client library's time-out.
func sentinelOnlyInText(err error) (found string) {
	for sentinel, name := range sentinelNames {
		if errors.Is(err, sentinel) {
			return ""
		}
		if strings.Contains(fmt.Sprint(err), sentinel.Error()) && (found == "" || name < found) {
			found = name
		}
	}
	return found
}
