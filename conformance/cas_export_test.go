package conformance

import "testing"

// StoreRules returns the rule of each case of a store, by its id.
func StoreRules() map[string]string {
	rules := make(map[string]string)
	for _, c := range storeChecks() {
		rules[c.id] = c.rule
	}
	return rules
}

// CheckStore runs one case of a store against tb, which may be a recorder.
func CheckStore(tb testing.TB, h Harness, id string) {
	for _, c := range storeChecks() {
		if c.id == id {
			c.on(tb, h.withDefaults(), new(outcome))
		}
	}
}

// Flood fails a case with many long messages.
func Flood(tb testing.TB, h Harness, text string) {
	check{"flood/flood", 1, "A rule.", 0, func(t *trial) {
		for range 1000 {
			t.Logf("logged: %s", text)
			t.Errorf("failed: %s", text)
		}
	}}.on(tb, h.withDefaults(), new(outcome))
}
