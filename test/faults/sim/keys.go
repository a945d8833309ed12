package sim

import (
	"slices"
	"strings"
)

// keyNames are all locks by their number: those that are taken one by one, those of groups,
// those of which package mutex makes a semaphore, and those of jobs. Who waits for a
// semaphore also looks for slots that it does not have.
var keyNames = [...]string{"lock0", "lock1", "a", "b", "c", "pool#0", "pool#1", "pool#2", "pool#3", "pool#4", "pool#door", "job", "leader", "gift", "stuck", "nightly", "shared", "shared#turnstile"}

const (
	numLocks       = len(keyNames)
	semaphoreSlots = 3 // of the semaphore

	jobKey     = numLocks - 7
	leaderKey  = numLocks - 6
	exportKey  = numLocks - 5 // is held by one client after the other
	revokeKey  = numLocks - 4 // is taken from its holder
	nightlyKey = numLocks - 3 // is parked by a process that ends

	// SharedKey is the lock that has readers.
	SharedKey = numLocks - 2
)

// keyName and keyOf are a lock's name and number.
func keyName(key int) string { return keyNames[key] }

func keyOf(name string) int { return slices.Index(keyNames[:], name) }

// isSlot reports whether the lock is a slot of the semaphore, or its queue lock, under which nobody works.
func isSlot(key int) bool { return strings.HasPrefix(keyNames[key], "pool#") }

// isMultiKeyPart reports whether the lock is taken together with others.
func isMultiKeyPart(key int) bool { return numSingleKeys <= key && key < jobKey }
