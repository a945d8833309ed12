package mutation_test

import (
	"slices"
	"testing"

	"github.com/distmutex/distmutex/conformance/internal/mutation"
)

func TestMutantsAreNamedByTheirChange(t *testing.T) {
	file, err := mutation.Parse(`package p
func (c *counter) add(n int) {
	if n > 0 {
		c.n = max(c.n, n) // a comment
	}
}
func (o other) add(n int) { o.n++ }`)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, m := range file.Mutants("counter") {
		names = append(names, m.Name)
	}
	for _, want := range []string{
		"add: if [n > 0 => n >= 0]",
		"add: if [n > 0 => true]",
		"add: without c.n = max(c.n, n)",
		"add: c.n = [max => min](c.n, n)",
		"add: c.n = [max(c.n, n) => n]",
		"add: c.n = max(c.n, [n => (n + 1)])",
	} {
		if !slices.Contains(names, want) {
			t.Errorf("no mutant %q among %q", want, names)
		}
	}
	if slices.Contains(names, "add: without o.n++") {
		t.Error("a method of another type was mutated")
	}
}
