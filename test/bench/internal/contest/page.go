package contest

import (
	"fmt"
	"os"
	"strings"
)

// paste puts the results into a page, between its marks, and the plot beside it. A part that was
// not measured at all stays as it is.
func paste(a results, path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	page := string(text)
	for name, table := range map[string]string{"times": overviewTable(a), "instructions": instructionTable(a)} {
		if table == "" {
			continue
		}
		begin, end := "<!-- "+name+" -->\n", "<!-- end of "+name+" -->\n"
		before, rest, _ := strings.Cut(page, begin)
		_, after, found := strings.Cut(rest, end)
		if !found {
			return fmt.Errorf("%s lacks the lines %q and %q", path, begin, end)
		}
		page = before + begin + "\n" + table + "\n" + end + after
	}
	if overviewTable(a) != "" {
		if err := os.WriteFile(strings.TrimSuffix(path, ".md")+".svg", []byte(plot(a)), 0o666); err != nil {
			return err
		}
	}
	return os.WriteFile(path, []byte(page), 0o666)
}
