package lease

// Reason says why a hold was lost. Programs see it as a mutex.Reason, so each one needs a constant
// with the same text there.
//
// This package finds the reasons below, and acts on them by Manager.lose, by ReaderGroup.lose for
// one reader, or by Hold.noteLoss during Unlock. Its user can end a hold for any other reason by
// Hold.Lose.
type Reason string

const (
	reasonExpired Reason = "expired"  // no renewal succeeded before validity ended
	reasonTaken   Reason = "taken"    // the backend answered that the lease is not ours any more
	reasonMaxHold Reason = "max_hold" // the hold has lasted for Policy.MaxHold
	reasonClosed  Reason = "closed"   // the pool was closed
)
