package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestExamplesKeepWhatTheyUse(t *testing.T) {
	const kept, gone = "+", "-"
	files := map[string]string{"a_test.go": `
+package a_test
+import (
+	"fmt"
-	"testing"
+)
-func TestIt(t *testing.T) { helper() }
+func Example() {
+	helper := die{}
+	fmt.Println(helper)
+	// Output: 0
+}`, "b_test.go": `
+package a_test
+import "math/rand/v2"
-import "fmt"
+type die struct{}
+func (*die) Roll() int { return rand.N(sides) }
+const sides = 1
-func helper() { fmt.Println() }`}
	text := func(marked, marks string) (all string) {
		for line := range strings.Lines(marked) {
			if strings.Contains(marks, line[:1]) {
				all += line[1:]
			}
		}
		return all
	}
	dir := t.TempDir()
	for name, marked := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text(marked, kept+gone)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := prune(dir, regexp.MustCompile("^Example")); err != nil {
		t.Fatal(err)
	}
	words := func(s string) string { return strings.Join(strings.Fields(s), " ") }
	for name, marked := range files {
		got, err := os.ReadFile(filepath.Join(dir, name))
		if want := text(marked, kept); err != nil || words(string(got)) != words(want) {
			t.Errorf("%s, %v:\n%s\nwant\n%s", name, err, got, want)
		}
	}
}
