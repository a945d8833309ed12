package conformance

import (
	"errors"
	"fmt"
	"slices"

	"github.com/distmutex/distmutex/backend"
)

// LayerFault is something that works on the memory backend, and not through a layer over it.
type LayerFault struct {
	Method  string // of the backend, such as Wait; or Receipt, for what a Release tells of a lost key
	Missing bool   // the layer does not offer the method; otherwise it gives a wrong result
	Detail  string
}

func (f LayerFault) String() string {
	if f.Missing {
		return f.Method + " is missing: " + f.Detail
	}
	return f.Method + " is wrong: " + f.Detail
}

// CheckLayer makes every call through a layer over the memory backend, and returns at most one fault
// for each method. It repeats the calls that change a lock during an outage, with a lost reply, and
// with a store that denies them or does not answer. Two instances of the layer stand for two
// processes. The layer has to accept keys that begin with "conformance/". If it is meant to refuse
// keys, pass some as refused: no call may then get them.
//
// Some calls overlap, as those of a session do.
//
// It needs no test, and takes milliseconds unless the layer pauses or blocks. It abandons a call
// that has not returned after about half a minute. In a test call [RunLayer], which checks more.
func CheckLayer(layer backend.Middleware, refused ...string) []LayerFault {
	var faults []LayerFault
	for _, m := range layerMethods {
		err := m.firstFailure(layer, refused)
		switch {
		case err == nil:
		case errors.Is(err, errors.ErrUnsupported) && m.cost != "":
			faults = append(faults, LayerFault{m.name, true, m.cost})
		case m.name == "Acquire", errors.Is(err, errDeadlock): // every later check would meet the same
			return append(faults, LayerFault{m.name, false, err.Error()})
		default:
			faults = append(faults, LayerFault{m.name, false, err.Error()})
		}
	}
	return faults
}

// layerCheck returns what is wrong with a layer, or errors.ErrUnsupported for what it lacks.
type layerCheck func(*layerTrial) error

// layerMethod is a method of a backend with its checks.
type layerMethod struct {
	name   string
	checks []layerCheck
	call   func(*layerTrial) layerCall // to be made under faults; nil if the method changes no lock
	cost   string                      // of the method's absence
}

var layerMethods = []layerMethod{
	{"Acquire", []layerCheck{layerTokens, layerAcquire, layerRefusal, layerKeysApart, layerReaders, layerOneAttempt, refusalsBlockNothing}, acquireCall, ""},
	{"Renew", []layerCheck{layerRenew, layerEveryRenewal, queuedCallEnds}, renewCall, ""},
	{"Release", []layerCheck{layerRelease}, releaseCall, ""},
	{"Receipt", []layerCheck{layerReceipt}, nil, withoutReceipt + "; pass on each Release once, with the values of its context"},
	{"Unwrap", []layerCheck{layerUnwrap}, nil, "the backend's largest term, its Close and its observer are hidden"},
	{"Wait", []layerCheck{layerWait, waitsBlockNothing}, waitCall, "waiters poll, or bypass the layer and need a Renew for each grant"},
	{"AcquireBatch", []layerCheck{layerBatch}, batchCall, "groups and semaphores need a request for each key"},
	{"Probe", []layerCheck{layerProbe}, nil, "large semaphores need a request for each slot"},
	{"Park", []layerCheck{layerPark}, parkCall, "MinHold and Export end one term after the program does"},
	{"Transfer", []layerCheck{layerTransfer}, transferCall, "Export and Import fail"},
	{"Inspect", []layerCheck{layerInspect}, nil, "Session.Inspect and Hold.Wanted fail"},
	{"Describe", []layerCheck{layerDescribe}, nil, "Inspect does not say who holds a key"},
	{"Revoke", []layerCheck{layerRevoke}, revokeCall, "Session.Revoke fails"},
	{"List", []layerCheck{layerList, layerListsOwnKeys}, nil, "Session.List fails"},
}

func (m layerMethod) firstFailure(layer backend.Middleware, refused []string) error {
	all := m.checks
	if m.call != nil {
		all = slices.Concat(all, underFaults(m.call))
	}
	for _, check := range all {
		link := new(layerLink)
		if err := catchDeadlock(link, func() error { return runLayerCheck(layer, link, refused, check) }); err != nil {
			return err
		}
	}
	return nil
}

func catchPanic(call func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("it panics: %v", p)
		}
	}()
	return call()
}
