package report

import "testing"

func TestSizeUsesTheSingularForOne(t *testing.T) {
	got := Size{Holds: 1, Renewals: 2, Untried: 1}.String()
	if want := "1 hold of one key, 2 renewals of one lease; no time for 1 collision of hashes or long term"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
