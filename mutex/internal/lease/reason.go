package lease

// Reason says why a hold was lost. Programs see it as a mutex.Reason, so each reason needs a
// constant with the same text in package mutex.
//
// This package detects the reasons below. It records them with Manager.lose, with ReaderGroup.lose
// for one reader, or with Hold.noteLoss during Unlock. Other packages can call Hold.Lose to end a
// hold for any other reason.
type Reason string

const (
	reasonExpired Reason = "expired"  // no renewal succeeded before validity ended
	reasonTaken   Reason = "taken"    // the backend answered that the lease is not ours any more
	reasonMaxHold Reason = "max_hold" // the hold has lasted for Policy.MaxHold
	reasonClosed  Reason = "closed"   // the pool was closed
)
