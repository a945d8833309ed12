package limit

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

func TestRefusalBlamesABacklogOnlyWhileAnswersArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		window := NewSetting(1).Apply(Adaptive(MaxPeriod, time.Minute, backend.ErrUnavailable))
		for l, behind := range map[*Limiter]error{window: ErrWindowFull, Fixed(1): errStoreBehind} {
			wantText := func(want string) {
				t.Helper()
				if got := l.Refusal(); !errors.Is(got, ErrBusy) || got.Error() != want {
					t.Errorf("got %q, want an ErrBusy with the text %q", got, want)
				}
			}
			slot, _ := l.Enter(t.Context(), Ordinary)
			time.Sleep(time.Millisecond)
			slot.Answered()
			wantText(behind.Error())
			slot.Leave()

			time.Sleep(time.Hour) // time without requests does not count as the store's silence
			slot, _ = l.Enter(t.Context(), Ordinary)
			wantText(ErrBusy.Error())
			time.Sleep(3 * time.Second)
			wantText("not sent, since earlier requests have had no answer for 3s")
			slot.Leave()
		}
	})
}
