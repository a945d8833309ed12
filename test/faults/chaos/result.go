package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/test/faults/chaos/internal/fairness"
	"github.com/distmutex/distmutex/test/faults/chaos/internal/history"
)

// result is what a run found.
type result struct {
	config
	took                   time.Duration
	accesses               accessCounts
	faults                 map[string]int // how often each fault happened
	attempts               int
	granted                int
	refused                map[string]int
	maxLossDelay           time.Duration // the longest delay of a loss notice after the end of validity
	latency                []time.Duration
	faultsEndedAt          int64
	longestWait            time.Duration // only callers that got the lock count
	longestWaitAfterFaults time.Duration // like longestWait, for calls that began after the faults
	linearizabilityWindows int

	overlaps        []history.Violation
	allowedOverlaps []history.Violation // two holders where the guarantees allow that
	otherViolations []history.Violation
	problems        []string
	injections      []*injection
	holds           []history.Hold
}

func (r *result) judge(w *world, injections []*injection, all []history.Hold) {
	r.injections, r.holds = injections, all
	r.countHolds()
	r.countFaults(w)
	for _, v := range history.TwoHolders(all) {
		if w.exclusionPromised(injections, v) {
			r.overlaps = append(r.overlaps, v)
		} else {
			r.allowedOverlaps = append(r.allowedOverlaps, v)
		}
	}
	var linear []history.Violation
	linear, r.linearizabilityWindows = history.CheckLinearizable(all, r.usesDistmutex())
	if len(r.overlaps)+len(r.allowedOverlaps) == 0 {
		// Add linearizability violations only if no holds overlapped. Otherwise they would report
		// the overlap a second time.
		r.otherViolations = append(r.otherViolations, linear...)
	}
	r.otherViolations = append(r.otherViolations, history.CheckValidity(all)...)
	if !r.usesDistmutex() {
		return
	}
	r.otherViolations = append(r.otherViolations, history.CheckTokens(all)...)
	if r.accesses.Mixed > 0 {
		r.problems = append(r.problems, fmt.Sprintf("%d accesses with another's token", r.accesses.Mixed))
	}
	if r.accesses.Lost > 0 {
		r.problems = append(r.problems, fmt.Sprintf("%d updates were lost", r.accesses.Lost))
	}
}

func (r *result) countHolds() {
	r.attempts, r.refused = len(r.holds), make(map[string]int)
	for _, h := range r.holds {
		switch {
		case h.Granted():
			r.granted++
			wait := time.Duration(h.Returned - h.Invoked)
			if r.longestWait = max(r.longestWait, wait); h.Invoked >= r.faultsEndedAt {
				r.longestWaitAfterFaults = max(r.longestWaitAfterFaults, wait)
			}
			// Measure the latency only on keys without contention.
			if strings.HasPrefix(h.Key, uncontendedPrefix) {
				r.latency = append(r.latency, wait)
			}
		case h.Refused != "":
			r.refused[h.Refused]++
		}
		if h.Lost != 0 && !wasPaused(r.injections, h) {
			r.maxLossDelay = max(r.maxLossDelay, time.Duration(h.Lost-h.Until))
		}
	}
	slices.Sort(r.latency)
}

// fairness returns Jain's fairness index of how often each worker got a contended lock, or 0 if no
// worker got one.
func (r *result) fairness() float64 {
	turns := make(map[string]float64)
	for _, h := range r.holds {
		if h.Granted() && !strings.HasPrefix(h.Key, uncontendedPrefix) {
			turns[h.Worker()]++
		}
	}
	if len(turns) == 0 {
		return 0
	}
	all := r.Clients * r.Workers // includes the workers that never got a lock
	return fairness.Jain(slices.AppendSeq(make([]float64, 0, all), maps.Values(turns))[:all])
}

func (r *result) countFaults(w *world) {
	r.faults = make(map[string]int)
	for _, s := range r.injections {
		r.faults[s.Fault]++
	}
	r.faults["request lost"] = int(w.counts.LostRequests.Load())
	r.faults["reply lost"] = int(w.counts.LostReplies.Load())
	r.faults["request late"] = int(w.counts.Late.Load())
	r.faults["request twice"] = int(w.counts.Twice.Load())
	r.faults["push lost"] = int(w.counts.LostPushes.Load())
	r.faults["push late"] = int(w.counts.LatePushes.Load())
	r.faults["push twice"] = int(w.counts.TwicePushes.Load())
}

// exclusionPromised reports whether exclusion was guaranteed at the time of a violation. That
// requires modeMinority. It returns false if a fault that exceeded the guarantees was active during
// the violation, or within one quarantine time before it.
func (w *world) exclusionPromised(injections []*injection, v history.Violation) bool {
	if w.Mode != modeMinority {
		return false
	}
	return !slices.ContainsFunc(injections, func(s *injection) bool {
		return s.exceededGuarantees && s.From <= v.To && v.From <= s.To+int64(w.quarantineTime())
	})
}

// wasPaused reports whether the holder's process was stopped when it should have learned of its
// loss.
func wasPaused(injections []*injection, h history.Hold) bool {
	return slices.ContainsFunc(injections, func(s *injection) bool {
		return s.kind.hitsClients && s.Client >= 0 && s.From <= h.Lost && h.Until <= s.To && strings.HasPrefix(h.ID, fmt.Sprintf("c%d.", s.Client))
	})
}

// failures describes the guarantees that distmutex broke.
func (r *result) failures() (all []string) {
	if !r.usesDistmutex() {
		return nil
	}
	if isUnmodifiedDistmutex(r.Make) {
		for _, v := range r.overlaps {
			all = append(all, v.String())
		}
	}
	for _, v := range r.otherViolations {
		all = append(all, v.String())
	}
	return append(all, r.problems...)
}

// summary is the part of a result that is saved and printed.
type summary struct {
	Flavour, Make, Mode           string
	Topology                      topology `json:",omitempty"`
	Nodes                         int
	Seed                          uint64
	Seconds                       float64
	Attempts, Granted, Holds      int
	Writes, Refused, Lost, Mixed  int
	TwoIn, TwoInUnpromised        int
	Laws                          []string
	Problems                      []string
	Faults, Unsuccessful          map[string]int
	Windows                       int
	P50, P99, LatestLoss, Longest string
	LongestWait, LongestCalmWait  string
	Jain                          float64
}

func (r *result) summary() summary {
	s := summary{
		Flavour: string(r.Flavour), Make: r.Make, Mode: r.Mode, Topology: r.Topology, Nodes: r.Nodes, Seed: r.Seed, Seconds: r.took.Seconds(),
		Attempts: r.attempts, Granted: r.granted, Holds: r.accesses.Holds,
		Writes: r.accesses.Writes, Refused: r.accesses.Stale, Lost: r.accesses.Lost, Mixed: r.accesses.Mixed,
		TwoIn: len(r.overlaps), TwoInUnpromised: len(r.allowedOverlaps), Problems: r.problems,
		Faults: r.faults, Unsuccessful: r.refused, Windows: r.linearizabilityWindows,
		P50: r.percentile(50), P99: r.percentile(99), LatestLoss: r.maxLossDelay.String(),
		LongestWait: r.longestWait.String(), LongestCalmWait: r.longestWaitAfterFaults.String(), Jain: r.fairness(),
	}
	var longest int64
	for _, v := range slices.Concat(r.overlaps, r.allowedOverlaps) {
		longest = max(longest, v.To-v.From)
	}
	s.Longest = time.Duration(longest).String()
	for _, v := range r.otherViolations {
		s.Laws = append(s.Laws, v.String())
	}
	return s
}

func (r *result) percentile(p int) string {
	if len(r.latency) == 0 {
		return ""
	}
	return r.latency[(len(r.latency)-1)*p/100].Round(10 * time.Microsecond).String()
}

// write stores the result, and pictures of the first violations.
func (r *result) write() error {
	text, err := json.MarshalIndent(r.summary(), "", "\t")
	if err != nil {
		return err
	}
	errs := []error{os.WriteFile(r.file(".json"), append(text, '\n'), 0o600)}
	all := slices.Concat(r.otherViolations, r.overlaps, r.allowedOverlaps)
	for i, v := range all[:min(len(all), 10)] {
		p := history.NewPicture(v, r.holds, r.marks())
		name := fmt.Sprint("-violation-", i+1)
		errs = append(errs, writeFile(r.file(name+".txt"), p.Text), writeFile(r.file(name+".html"), p.HTML))
	}
	return errors.Join(errs...)
}

func writeFile(name string, write func(io.Writer) error) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(write(file), file.Close())
}

func (r *result) marks() (all []history.Mark) {
	for _, s := range r.injections {
		label := s.Fault
		if len(s.Nodes) > 0 {
			label += fmt.Sprint(" nodes ", s.Nodes)
		}
		if s.Client >= 0 {
			label += fmt.Sprint(" client ", s.Client)
		}
		all = append(all, history.Mark{From: s.From, To: s.To, Label: label})
	}
	return all
}
