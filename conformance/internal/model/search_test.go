package model_test

import (
	"context"
	"slices"
	"testing"

	"github.com/distmutex/distmutex/conformance/internal/model"
)

// searchOverInts returns a search whose steps are ints. A sequence breaks law 1 if an odd number
// follows a 3, and law 2 if its first step is 9.
func searchOverInts(sequences ...[]int) model.Search[int] {
	return model.Search[int]{
		Workers:  1,
		Generate: func(n int) []int { return sequences[n] },
		Simplify: func(n int) []int { return model.Without(n, func(n *int) { *n %= 10 }) },
		Play: func(_ context.Context, steps []int) *model.Log {
			log := model.NewLog()
			for i, n := range steps {
				log.Steps++
				log.Judged++
				if i == 0 && n%10 == 9 {
					log.Fault = model.Faultf(2, "another fault")
				} else if n%2 == 1 && slices.Contains(steps[:i], 3) {
					log.Fault = model.Faultf(1, "the fault")
				}
				if log.Fault != nil {
					break
				}
			}
			return log
		},
	}
}

func TestShrinkKeepsOnlyStepsThatCauseTheSameFault(t *testing.T) {
	s := searchOverInts([]int{2, 4}, []int{2, 4, 3, 6, 8, 2, 19, 4, 5}, []int{9})
	judged, f := s.Run(t.Context(), 3)
	if judged != 9 || f == nil || len(f.Steps) != 7 {
		t.Fatalf("judged %d answers and found %+v, want 9 and the second sequence up to its fault", judged, f)
	}
	if got := s.Shrink(t.Context(), f).Steps; !slices.Equal(got, []int{3, 9}) {
		t.Errorf("shrunk to %v, want [3 9]", got)
	}
}

func TestShrinkReturnsTheFailureWhenTimeIsUp(t *testing.T) {
	s := searchOverInts([]int{2, 3, 4, 5})
	_, f := s.Run(t.Context(), 1)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if got := s.Shrink(ended, f); got != f {
		t.Errorf("got %+v, want the failure as it was", got)
	}
}
