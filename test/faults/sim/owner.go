package sim

import "fmt"

// owner identifies a lease's owner independently of its random bytes: it is the nth owner that a
// client has used for a key.
type owner struct{ client, key, n int }

// noOwner is the zero owner. Real owners have an n of at least 1.
var noOwner owner

func (o owner) String() string {
	return fmt.Sprintf("%c%d.%d", 'A'+rune(o.client), o.key, o.n)
}

// owner maps the bytes of a Lease.Owner to the simulation's identifier for that owner. The same
// bytes get the same identifier, whichever client uses them.
func (w *world) owner(client, key int, bytes string, reader bool) owner {
	w.mu.Lock()
	defer w.mu.Unlock()
	o, ok := w.owners[bytes]
	if !ok {
		w.ownerCounts[client][key]++
		o = owner{client, key, w.ownerCounts[client][key]}
		w.owners[bytes] = o
		if reader {
			w.readers[o] = true
		}
	}
	return o
}

// isReader reports whether the owner's lease is a reader's.
func (w *world) isReader(o owner) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.readers[o]
}
