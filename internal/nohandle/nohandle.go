// Package nohandle lets an adapter tell package mutex that the program does not have a Hold or
// Holds as a handle. The adapter's Unlock then ends whichever hold is the latest, as Mutex.Unlock
// does, so the session must not free the key during a pause of a loop around that Unlock.
package nohandle

// Mark is embedded in mutex.Hold and mutex.Holds. It exports nothing, so their API does not change.
type Mark struct{ set bool }

func (m *Mark) mark() *Mark { return m }

// Marked is a type that embeds Mark.
type Marked interface{ mark() *Mark }

// Set marks holds. No other goroutine may be using holds yet.
func Set(holds Marked) { holds.mark().set = true }

// IsSet reports whether Set was called for the value that embeds m.
func IsSet(m *Mark) bool { return m.set }
