package lease

// Reason says why a section was lost. Programs see it as a mutex.Reason, so each one needs a constant with
// the same text there.
//
// This package finds the reasons below, and acts on them by Keeper.lose, by Cohort.lose for one reader, or
// by Section.noteLoss during Unlock. Its user can end a section for any other reason by Section.Lose.
type Reason string

const (
	expired Reason = "expired"  // no renewal succeeded before validity ended
	taken   Reason = "taken"    // the backend answered that the lease is not ours any more
	maxHold Reason = "max_hold" // the section has lasted for Policy.MaxHold
	closed  Reason = "closed"   // the pool was closed
)
