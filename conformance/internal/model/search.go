// Package model searches for a sequence of calls whose answers a model of the contract does not
// allow, and shrinks that sequence to a few calls.
//
// Package leases has the model of a backend, and package records has the model of a cas.Store.
package model

import (
	"context"
	"slices"
	"sync"
)

// Search plays sequences of steps of type S. A sequence must stay valid if steps are removed.
type Search[S any] struct {
	// Generate returns the sequence with the given number, always with the same steps.
	Generate func(number int) []S

	// Play plays steps on keys of their own. It is called concurrently, and begins no call after
	// ctx has ended.
	Play func(ctx context.Context, steps []S) *Log

	// Simplify returns copies of a step, each with one option reset to its default.
	Simplify func(S) []S

	Workers int // the number of sequences that are played at the same time
}

// Failure is a sequence whose last step has shown a fault.
type Failure[S any] struct {
	Steps []S
	Log   *Log
}

// Run plays n sequences, or fewer if one fails or ctx ends. It returns the number of answers that
// were judged, and a failure or nil.
func (s Search[S]) Run(ctx context.Context, n int) (judged int, _ *Failure[S]) {
	return s.firstFailure(ctx, n, s.Generate, func(*Fault) bool { return true })
}

// Shrink removes steps and options from f while the shorter sequence still breaks the same law. It
// stops early if ctx ends. It returns f itself if no shorter sequence reproduces the fault.
func (s Search[S]) Shrink(ctx context.Context, f *Failure[S]) *Failure[S] {
	law := f.Log.Fault.Law
	for {
		smaller := s.shrinkCandidates(f.Steps)
		candidate := func(i int) []S { return smaller[i] }
		_, next := s.firstFailure(ctx, len(smaller), candidate, func(found *Fault) bool { return found.Law == law })
		if next == nil {
			return f
		}
		f = next
	}
}

// shrinkCandidates returns copies of steps, each with a range of steps or one option removed. The
// shortest come first.
func (s Search[S]) shrinkCandidates(steps []S) (all [][]S) {
	for size := len(steps) / 2; size > 0; size /= 2 {
		for from := 0; from+size <= len(steps); from += size {
			all = append(all, slices.Concat(steps[:from], steps[from+size:]))
		}
	}
	for i, step := range steps {
		for _, simpler := range s.Simplify(step) {
			all = append(all, slices.Concat(steps[:i], []S{simpler}, steps[i+1:]))
		}
	}
	return all
}

// firstFailure plays the sequences from 0 to n-1. It stops them all at the first fault for which
// counts returns true. Of several such faults, it returns the one that is hardest to excuse.
func (s Search[S]) firstFailure(ctx context.Context, n int, sequence func(int) []S, counts func(*Fault) bool) (judged int, first *Failure[S]) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var mu sync.Mutex // guards the results
	var workers sync.WaitGroup
	for worker := range s.Workers {
		workers.Go(func() {
			for i := worker; i < n && ctx.Err() == nil; i += s.Workers {
				steps := sequence(i)
				log := s.Play(ctx, steps)
				mu.Lock()
				judged += log.Judged
				if log.Fault != nil && counts(log.Fault) && (first == nil || log.Fault.Kind > first.Log.Fault.Kind) {
					first = &Failure[S]{steps[:log.Steps], log}
					stop()
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	return judged, first
}
