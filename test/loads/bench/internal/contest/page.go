package contest

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// section is the tables of a page between two comments with its name.
type section struct {
	name      string
	scenarios []string // that it shows
	table     func(results) string
}

func sections() []section {
	return []section{
		{"waits", namesOf(usualHolds), func(a results) string { return a.waitTable(usualHolds) }},
		{"short holds", namesOf(shortHolds), func(a results) string { return a.waitTable(shortHolds) }},
		{"many keys", namesOf(manyKeys), func(a results) string { return a.waitTable(manyKeys) }},
		{"times", scenariosOf(redisRates), redisRateTable},
		{"own locks", scenariosOf(ownLockRates), ownLockTable},
		{"stores", []string{everyStore}, func(a results) string { return a.byPeer(everyStore, "ms") }},
	}
}

// readmeSections need the same scenarios as their sections of doc/performance.md, so that a partial
// run gives the README no figure that the page lacks.
func readmeSections() []section {
	return []section{{"waits", namesOf(slices.Concat(usualHolds, manyKeys)), waitsInBrief}}
}

// pageScenarios returns the scenarios that the page shows, section by section.
func pageScenarios() (all []scenario) {
	for _, s := range sections() {
		for _, name := range s.scenarios {
			sc, _ := find(name)
			all = append(all, sc)
		}
	}
	return all
}

// has says whether each of the scenarios has results, if only a failure.
func (a results) has(scenarios ...string) bool {
	return !slices.ContainsFunc(scenarios, func(name string) bool { return len(a[name]) == 0 })
}

// publish puts the tables into the page and, if it has a path, into the README. It writes the plot
// beside the page, unless rows would be missing.
func publish(a results, page, readme string) error {
	if err := paste(a, sections(), page); err != nil {
		return err
	}
	if readme != "" {
		if err := paste(a, readmeSections(), readme); err != nil {
			return err
		}
	}
	if !a.has(namesOf(usualHolds)...) {
		return nil
	}
	return os.WriteFile(strings.TrimSuffix(page, ".md")+".svg", []byte(plot(a)), 0o666)
}

// paste replaces the sections of a file. A section that would lack a row stays as it is.
func paste(a results, all []section, path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	page := string(text)
	for _, s := range all {
		if !a.has(s.scenarios...) {
			continue
		}
		begin, end := "<!-- "+s.name+" -->\n", "<!-- end of "+s.name+" -->\n"
		before, rest, _ := strings.Cut(page, begin)
		_, after, found := strings.Cut(rest, end)
		if !found {
			return fmt.Errorf("%s lacks the lines %q and %q", path, begin, end)
		}
		page = before + begin + "\n" + s.table(a) + "\n" + end + after
	}
	return os.WriteFile(path, []byte(page), 0o666)
}
