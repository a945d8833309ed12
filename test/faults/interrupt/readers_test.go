package interrupt

import (
	"context"

	"github.com/distmutex/distmutex/mutex"
)

// readerRows are the calls of a reader, whose contender writes, and of a writer, whose contender reads.
// MinHold does not apply to readers.
var readerRows = []row{
	{name: "RHold", lock: readByProgram, noHold: true, program: func(r *run) {
		r.hold("RHold", patient, func() (handle, error) { return r.s.RWMutex(key).RHold(r.ctx) })
	}},
	{name: "TryRHold", lock: readByProgram, noHold: true, program: func(r *run) {
		r.hold("TryRHold", tries, func() (handle, error) { return r.s.RWMutex(key).TryRHold(r.ctx) })
	}},
	{name: "RDo-long", lock: readByProgram, noHold: true, program: func(r *run) {
		r.do("RDo", patient, longWork, func(f func(context.Context) error) error { return r.s.RWMutex(key).RDo(r.ctx, f) })
	}},
	{name: "TryRDo", lock: readByProgram, noHold: true, program: func(r *run) {
		r.do("TryRDo", tries|patient, shortWork, func(f func(context.Context) error) error { return r.s.RWMutex(key).TryRDo(r.ctx, f) })
	}},
	{name: "Hold-behind-reader", lock: readByContender, noHold: true, program: func(r *run) {
		r.hold("Hold", patient, func() (handle, error) { return r.s.RWMutex(key).Hold(r.ctx) })
	}},
}

var readByProgram = lock{keys: []string{key}, want: 1, reader: theProgram, part: holdKey(key), whole: holdKey(key)}

var readByContender = lock{keys: []string{key}, want: 1, reader: theContender, whole: holdKey(key),
	part: func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (handle, error) {
		return s.RWMutex(key).With(o).RHold(ctx)
	}}
