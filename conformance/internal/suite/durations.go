package suite

import (
	"time"

	"github.com/distmutex/distmutex/conformance/internal/stall"
)

const (
	long   = 20 * time.Second       // a term that does not pass while a case runs; less where the backend takes less
	short  = 200 * time.Millisecond // a term that has to pass
	soon   = stall.Soon             // a prompt call takes less, even on a very busy machine
	budget = 60 * time.Second       // no case waits much longer, whatever the backend does
)

// briefly is how long a call is waited for that cannot be answered. No case has a shorter limit.
const briefly = stall.Minor

// waitLimit is how long a case waits for a wake-up. A backend chooses after what time its Wait
// returns, but that must be less.
const waitLimit = 10 * time.Second

// recovery is how long a store may take until it serves again.
const recovery = 40 * time.Second

// virtualRecovery replaces recovery where waiting costs nothing. It outlasts the pause of a circuit breaker.
const virtualRecovery = 10 * time.Minute

const (
	quick   = 10 * time.Millisecond // a hand-over may take this long if several waiters are woken in turn
	instant = time.Millisecond      // nobody polls so often
)
