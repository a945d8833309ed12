package limit

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
)

func TestSettingGivesEachLimiterItsOwnWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSetting(3)
		for range 2 {
			node := Adaptive(testPeriod, testMaxWait, backend.ErrUnavailable)
			mustTakeSlots(t, s.Apply(node), Ordinary, 3).Answered()
			if _, err := s.Apply(node).Enter(t.Context(), Ordinary); !errors.Is(err, ErrBusy) {
				t.Errorf("got %v for a fourth request, want ErrBusy", err)
			}
		}
	})
}
