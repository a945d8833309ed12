package contest

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// pageSection is a generated part of a Markdown page, between two HTML comments that carry its
// name.
type pageSection struct {
	name      string
	scenarios []string // the scenarios that the section shows
	table     func(results) string
}

func pageSections() []pageSection {
	return []pageSection{
		{"waits", namesOf(usualHoldScenarios), func(a results) string {
			return a.waitTable(usualHoldScenarios) + a.describeMachine(usualHoldScenarios)
		}},
		{"short holds", namesOf(shortHoldScenarios), func(a results) string { return a.waitTable(shortHoldScenarios) }},
		{"many keys", namesOf(manyKeyScenarios), func(a results) string { return a.waitTable(manyKeyScenarios) }},
		{"faulty node", namesOf(sickNodeScenarios), sickNodeTable},
		{"times", scenariosOf(redisRateRows), redisRateTable},
		{"contention", scenariosOf(contentionRows), contentionTable},
		{"own locks", scenariosOf(nativeLockRateRows), nativeLockTable},
		{"stores", []string{everyStoreScenario}, func(a results) string { return a.tableByPeer(everyStoreScenario, "ms") }},
	}
}

// pageScenarios returns the scenarios that the page shows, section by section.
func pageScenarios() (all []scenario) {
	for _, s := range pageSections() {
		for _, name := range s.scenarios {
			sc, _ := findScenario(name)
			all = append(all, sc)
		}
	}
	return all
}

// has reports whether each of the scenarios has results. A recorded failure counts as a result.
func (a results) has(scenarios ...string) bool {
	return !slices.ContainsFunc(scenarios, func(name string) bool { return len(a[name]) == 0 })
}

// publish writes the tables into the page, and into the README if its path is given. It also writes
// the plot next to the page, if all of the plot's scenarios have results.
func publish(a results, page, readme string) error {
	if err := replaceSections(a, pageSections(), page); err != nil {
		return err
	}
	if readme != "" {
		if err := replaceRows(a.readmeRows(), readme); err != nil {
			return err
		}
	}
	if !a.has(namesOf(usualHoldScenarios)...) {
		return nil
	}
	return os.WriteFile(strings.TrimSuffix(page, ".md")+".svg", []byte(plot(a)), 0o666)
}

// replaceSections rewrites the generated sections of a file. It leaves a section unchanged if any
// of the section's scenarios has no results.
func replaceSections(a results, all []pageSection, path string) error {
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

// replaceRows rewrites rows of a table in a file. It finds each row by its first cell.
func replaceRows(rows [][]string, path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	lines := slices.Collect(strings.Lines(string(text)))
	for _, cells := range rows {
		i := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "| "+cells[0]+" |") })
		if i < 0 {
			return fmt.Errorf("%s lacks the row %q", path, cells[0])
		}
		var row strings.Builder
		writeRow(&row, cells)
		lines[i] = row.String()
	}
	return os.WriteFile(path, []byte(strings.Join(lines, "")), 0o666)
}
