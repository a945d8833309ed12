package suite

import (
	"time"

	"github.com/distmutex/distmutex/conformance/internal/stall"
)

const (
	longTTL         = 20 * time.Second       // a term that does not pass while a case runs; less where the backend takes less
	shortTTL        = 200 * time.Millisecond // a term that has to pass
	promptCallLimit = stall.PromptCallLimit  // a prompt call takes less, even on a very busy machine
	caseTimeout     = 60 * time.Second       // no case waits much longer, whatever the backend does
)

// briefWait is how long a call is waited for that cannot be answered. No case has a shorter limit.
const briefWait = stall.MinorStall

// wakeUpTimeout is how long a case waits for a wake-up. A backend chooses after what time its Wait
// returns, but that must be less.
const wakeUpTimeout = 10 * time.Second

// recoveryTimeout is how long a store may take until it serves again.
const recoveryTimeout = 40 * time.Second

// virtualRecoveryTimeout replaces recovery where waiting costs nothing. It outlasts the pause of a circuit breaker.
const virtualRecoveryTimeout = 10 * time.Minute

const (
	handOverSlack   = 10 * time.Millisecond // a hand-over may take this long if several waiters are woken in turn
	minPollInterval = time.Millisecond      // nobody polls so often
)
