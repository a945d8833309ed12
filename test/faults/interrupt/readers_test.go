package interrupt

import (
	"context"

	"github.com/distmutex/distmutex/mutex"
)

// readerRows are the test programs for RWMutex: a reader that competes with a writer, and a writer
// that competes with a reader. MinHold does not apply to readers.
var readerRows = []row{
	{name: "RHold", lock: lockReadByProgram, noHold: true, program: func(r *run) {
		r.hold("RHold", waitsForBackend, func() (handle, error) { return r.s.RWMutex(key).RHold(r.ctx) })
	}},
	{name: "TryRHold", lock: lockReadByProgram, noHold: true, program: func(r *run) {
		r.hold("TryRHold", failsIfHeld, func() (handle, error) { return r.s.RWMutex(key).TryRHold(r.ctx) })
	}},
	{name: "RDo-long", lock: lockReadByProgram, noHold: true, program: func(r *run) {
		r.do("RDo", waitsForBackend, longWork, func(f func(context.Context) error) error { return r.s.RWMutex(key).RDo(r.ctx, f) })
	}},
	{name: "TryRDo", lock: lockReadByProgram, noHold: true, program: func(r *run) {
		r.do("TryRDo", failsIfHeld|waitsForBackend, shortWork, func(f func(context.Context) error) error { return r.s.RWMutex(key).TryRDo(r.ctx, f) })
	}},
	{name: "Hold-behind-reader", lock: lockReadByContender, noHold: true, program: func(r *run) {
		r.hold("Hold", waitsForBackend, func() (handle, error) { return r.s.RWMutex(key).Hold(r.ctx) })
	}},
}

var lockReadByProgram = lockSpec{keys: []string{key}, keysWanted: 1, reader: theProgram, takePart: holdKey(key), takeAll: holdKey(key)}

var lockReadByContender = lockSpec{keys: []string{key}, keysWanted: 1, reader: theContender, takeAll: holdKey(key),
	takePart: func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (handle, error) {
		return s.RWMutex(key).With(o).RHold(ctx)
	}}
