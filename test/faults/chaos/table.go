package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
)

// printTable writes what was found, in Markdown.
func printTable(out io.Writer, all []summary) {
	fmt.Fprintln(out, "| client | mode | servers | acquisitions | faults | two in (longest) | updates lost | stale accesses refused | other laws broken |")
	fmt.Fprintln(out, "|---|---|---|--:|--:|---|--:|--:|--:|")
	for _, s := range all {
		two := fmt.Sprint(s.TwoIn + s.TwoInUnpromised)
		if s.TwoIn+s.TwoInUnpromised > 0 {
			two += " (" + s.Longest + ")"
		}
		lost, refused := fmt.Sprint(s.Lost), "– (no tokens)"
		if isOurs(s.Make) {
			refused = fmt.Sprint(s.Refused)
		}
		servers := fmt.Sprintf("%d × %s", s.Nodes, s.Flavour)
		if s.Topology != independent {
			servers = fmt.Sprintf("%s, %s", s.Topology, s.Flavour)
		}
		fmt.Fprintf(out, "| %s | %s | %s | %d | %d | %s | %s | %s | %d |\n",
			s.Make, s.Mode, servers, s.Granted, sum(s.Faults), two, lost, refused, len(s.Laws)+len(s.Problems))
	}
	fmt.Fprintln(out, "\n| fault | times |\n|---|--:|")
	counts := make(map[string]int)
	for _, s := range all {
		for f, n := range s.Faults {
			counts[f] += n
		}
	}
	for _, f := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(out, "| %s | %d |\n", f, counts[f])
	}
}

func sum(counts map[string]int) (n int) {
	for _, c := range counts {
		n += c
	}
	return n
}
