package suite

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var deniedChecks = []check{
	{"denied/unmarked", lawErrors, "An error that somebody has to fix is neither ErrUnavailable nor ErrHeld, so Lock returns it.", needDeny, deniedUnmarked},
}

func deniedUnmarked(t *trial) {
	t.faults.wantClientsRecover() // let the clients forget any earlier outage
	t.faults.start("the store denies the client's requests", t.h.Faults.Deny, t.b)
	for _, verb := range []string{"Acquire", "Wait"} {
		call := verbsOf(t.b)[verb]
		if call == nil {
			continue
		}
		err := deniedCall(t, call)
		// Retry while the error is ErrUnavailable. A client may treat a denial as an outage at
		// first, since some servers deny everything while they start.
		for end := time.Now().Add(recoveryTimeout); errors.Is(err, backend.ErrUnavailable) && time.Now().Before(end); {
			time.Sleep(10 * briefWait)
			err = deniedCall(t, call)
		}
		switch {
		case err == nil && verb == "Acquire":
			t.harnessOrBackendFailed("Faults.Deny does nothing, or its error is dropped: an Acquire was granted")
		case errors.Is(err, backend.ErrUnavailable), errors.Is(err, backend.ErrHeld):
			t.Fatalf("%s that the store denies: %v. Lock would wait for ever; mark only errors that pass by themselves", verb, err)
		}
	}
}

// deniedCall makes a call with a deadline, since a layer might retry the denied call forever.
func deniedCall(t *trial, call func(context.Context, backend.Lease) error) error {
	ctx, cancel := context.WithTimeout(t.ctx, promptCallLimit)
	defer cancel()
	return call(ctx, t.trackedLease(t.key, longTTL))
}
