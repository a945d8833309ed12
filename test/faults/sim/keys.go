package sim

import (
	"slices"
	"strings"
)

// keyNames has the name of each lock, by its number: single locks, the keys of the group, the keys
// of the semaphore, and the locks of jobs. It lists more slots than the semaphore has, since a
// waiter also looks for slots beyond the semaphore's size.
var keyNames = [...]string{"lock0", "lock1", "a", "b", "c", "pool#0", "pool#1", "pool#2", "pool#3", "pool#4", "pool#door", "job", "leader", "gift", "stuck", "nightly", "shared", "shared#turnstile"}

const (
	numLocks       = len(keyNames)
	semaphoreSlots = 3

	jobKey     = numLocks - 7
	leaderKey  = numLocks - 6
	exportKey  = numLocks - 5 // the lock that clients export to each other
	revokeKey  = numLocks - 4 // the lock that is revoked
	nightlyKey = numLocks - 3 // the lock that a process parks before it ends

	// SharedKey is the number of the key that clients use as a read-write lock.
	SharedKey = numLocks - 2
)

// keyName and keyOf convert between a lock's number and its name.
func keyName(key int) string { return keyNames[key] }

func keyOf(name string) int { return slices.Index(keyNames[:], name) }

// isSlot reports whether key is a slot of the semaphore. It is also true for the semaphore's queue
// lock, which guards no critical section.
func isSlot(key int) bool { return strings.HasPrefix(keyNames[key], "pool#") }

// isMultiKeyPart reports whether the lock is taken together with others.
func isMultiKeyPart(key int) bool { return numSingleKeys <= key && key < jobKey }
