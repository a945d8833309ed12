package errtext_test

import (
	"testing"

	"github.com/distmutex/distmutex/internal/errtext"
)

func TestOnlyTheGivenKeyAndAddressAreRemoved(t *testing.T) {
	for text, want := range map[string]string{
		`renew "k" on db: EOF`:                `db: EOF`,
		`acquire "k": release "other": EOF`:   `release "other": EOF`,
		`may not lock "k": no quota`:          `may not lock "k": no quota`,
		`lock "k": acquire "k": EOF`:          `EOF`,
		`no such user "k": denied`:            `no such user "k": denied`,
		`identify a:1: dial tcp a:1: refused`: `dial tcp: refused`,
		`read tcp b:2->a:1: i/o timeout`:      `read tcp: i/o timeout`,
		`dial tcp a:12: refused`:              `dial tcp a:12: refused`,
	} {
		if got := errtext.WithoutAddress(errtext.WithoutKey(text, "k"), "a:1"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
