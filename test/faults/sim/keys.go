package sim

import (
	"slices"
	"strings"
)

// names are all locks by their number: those that are taken one by one, those of groups,
// those of which package mutex makes a semaphore, and those of jobs. Who waits for a
// semaphore also looks for slots that it does not have.
var names = [...]string{"lock0", "lock1", "a", "b", "c", "pool#0", "pool#1", "pool#2", "pool#3", "pool#4", "pool#door", "job", "leader", "gift", "stuck", "nightly", "shared", "shared#turnstile"}

const (
	locks = len(names)
	slots = 3 // of the semaphore

	job     = locks - 7
	leader  = locks - 6
	gift    = locks - 5 // is held by one client after the other
	stuck   = locks - 4 // is taken from its holder
	nightly = locks - 3 // is parked by a process that ends

	// Shared is the lock that has readers.
	Shared = locks - 2
)

// keyName and keyOf are a lock's name and number.
func keyName(key int) string { return names[key] }

func keyOf(name string) int { return slices.Index(names[:], name) }

// isSlot reports whether the lock is a slot of the semaphore, or its queue lock, under which nobody works.
func isSlot(key int) bool { return strings.HasPrefix(names[key], "pool#") }

// isPart reports whether the lock is taken together with others.
func isPart(key int) bool { return keys <= key && key < job }
