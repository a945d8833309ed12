package plant

import (
	"strings"
	"testing"
)

func TestEditFindsCodeByItsTokens(t *testing.T) {
	const call = "f(\n\t1, // one\n\t2,\n)"
	const text = "package p\n// g() is quoted here.\nfunc a() { " + call + "; n++ }\nfunc b() { n++; gg() }\nconst lua = `if gg() then`\n"
	file, err := parse("p.go", text)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		edit Edit
		want string // empty if the edit has to fail
	}{
		"another layout":             {Edit{Old: "f(1, 2)", New: "h()"}, strings.Replace(text, call, "h()", 1)},
		"in one function":            {Edit{Function: "b", Old: "n++", New: "n--"}, strings.Replace(text, "n++; gg", "n--; gg", 1)},
		"in two functions":           {edit: Edit{Old: "n++", New: "n--"}},
		"in a comment, or in a name": {edit: Edit{Old: "g()", New: "h()"}},
		"in a string":                {Edit{Old: "gg()", New: "true", InString: true}, strings.Replace(text, "if gg()", "if true", 1)},
		"a syntax error":             {edit: Edit{Old: "gg()", New: "gg("}},
	} {
		got := ""
		edited, err := c.edit.apply([]*sourceFile{file})
		if err == nil {
			got = edited.text
		}
		if got != c.want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}
