package contest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// roundRecord is what one peer did in one round. A scenario's file has one record per line.
type roundRecord struct {
	Scenario, Peer string
	Round          int
	When           time.Time
	Load           string             // the machine's load average just before the round
	Machine        string             `json:",omitempty"`
	Server         string             `json:",omitempty"` // the server's version
	Err            string             `json:",omitempty"` // why the peer has no figures here
	Values         map[string]float64 // the values by column key; times are in µs
	Waits          []float64          `json:",omitempty"` // each call's wait in µs (open load only)
	Commands       map[string]float64 `json:",omitempty"` // calls per cycle, by command name
}

func failureRecord(scenario, peer string, err error) roundRecord {
	return roundRecord{Scenario: scenario, Peer: peer, When: time.Now().UTC(), Load: loadAverage(), Err: err.Error()}
}

// fill computes the figures of a round.
func (r *roundRecord) fill(rep roundReport, server serverStats, link linkDelays) {
	v := map[string]float64{}
	r.Values = v
	cycles, longest := 0.0, 0.0
	var each []float64
	for _, w := range rep.Workers {
		cycles += float64(w.Cycles)
		longest = max(longest, w.Longest)
		each = append(each, float64(w.Cycles))
	}
	for name, sum := range rep.Sums {
		v[name] = sum
	}
	v["cycles"], v["rate"] = cycles, cycles/rep.Sums["seconds"]
	v["longest"], v["jain"] = longest, jainIndex(each)
	v["allocs"], v["alloc bytes"] = v["mallocs"]/cycles, v["bytes"]/cycles
	v["client cpu"] = v["cpu"] / cycles * 1e6
	for name, samples := range rep.Samples {
		if name == "cycle" && len(samples) > 0 {
			v["first"] = samples[0]
			if len(samples) > 1 {
				samples = samples[1:]
			}
		}
		v[name+" median"], v[name+" p99"] = percentile(samples, p50), percentile(samples, p99)
		v[name+" max"] = quantile(samples, 1)
	}
	if len(rep.Samples["wait"]) > 0 {
		for _, wait := range rep.Samples["wait"] {
			r.Waits = append(r.Waits, math.Round(wait))
		}
		v[failedCallsColumn.key] = rep.Sums[failedCallsColumn.key] // set the value even if it is 0
		v[requestsPerLockColumn.key] = v["requests"] / cycles
	}
	if link != (linkDelays{}) {
		v["link"], v["link read"], v["link write"] = link.added, link.read, link.write
		period := 1e6 / v["rate"]
		v["in reads"], v["in writes"] = period/link.read, period/link.write
	}
	r.fillServer(server)
	for name := range v {
		if math.IsNaN(v[name]) || math.IsInf(v[name], 0) {
			delete(v, name) // drop the results of divisions by zero
		}
	}
}

// fillServer adds the servers' statistics.
func (r *roundRecord) fillServer(server serverStats) {
	v := r.Values
	of := server.cycles
	if server.totalCalls() == 0 || of == 0 {
		return
	}
	v["commands"] = server.totalCalls() / of
	v["server cpu"] = server.cpu / of * 1e6
	v["reads"] = server.reads / of
	r.Commands = map[string]float64{}
	for name, n := range server.calls {
		r.Commands[name] = n / of
	}
}

func (r roundRecord) write(w io.Writer) error {
	line, err := json.Marshal(r)
	if err == nil {
		_, err = w.Write(append(line, '\n'))
	}
	return err
}

// String returns a line for the progress output.
func (r roundRecord) String() string {
	if r.Err != "" {
		return failedCell + ": " + r.Err
	}
	var s strings.Builder
	for _, c := range append([]column{rateColumn, cycleMedianColumn, waitMedianColumn, waitP99Column, handOverColumn, longestWaitColumn}, storeColumns...) {
		if v, ok := r.Values[c.key]; ok && v > 0 {
			fmt.Fprintf(&s, "%s %s  ", c.heading, c.format(v))
		}
	}
	return s.String()
}

// results are all records, by scenario and peer, in the order of rounds.
type results map[string]map[string][]roundRecord

func loadResults(dir string) (results, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.jsonl"))
	if err != nil {
		return nil, err
	}
	all := results{}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			var r roundRecord
			if err := json.Unmarshal([]byte(line), &r); err != nil {
				return nil, fmt.Errorf("%s: %w", path, err)
			}
			if all[r.Scenario] == nil {
				all[r.Scenario] = map[string][]roundRecord{}
			}
			if r.Err != "" {
				// Discard the earlier rounds of a peer that has failed, since they can't be
				// trusted.
				all[r.Scenario][r.Peer] = nil
			}
			all[r.Scenario][r.Peer] = append(all[r.Scenario][r.Peer], r)
		}
	}
	return all, nil
}

func (a results) failed(scenario, peer string) bool {
	records := a[scenario][peer]
	return len(records) > 0 && records[0].Err != ""
}

// failures returns the errors of all peers in the scenarios, or nil.
func (a results) failures(of []scenario) error {
	var all []error
	for _, sc := range of {
		for _, peer := range sc.peers {
			if a.failed(sc.name, peer) {
				all = append(all, fmt.Errorf("%s, %s: %s", sc.name, peer, a[sc.name][peer][0].Err))
			}
		}
	}
	return errors.Join(all...)
}

// rounds returns the records of a scenario that have figures.
func (a results) rounds(sc scenario) (all []roundRecord) {
	for _, peer := range sc.peers {
		if !a.failed(sc.name, peer) {
			all = append(all, a[sc.name][peer]...)
		}
	}
	return all
}

// values returns a peer's value for key from each round that has one.
func (a results) values(scenario, peer, key string) []float64 {
	var vs []float64
	for _, r := range a[scenario][peer] {
		if v, ok := r.Values[key]; ok {
			vs = append(vs, v)
		}
	}
	return vs
}

// median returns the median and the range of a peer's rounds, in the column's unit.
func (a results) median(scenario, peer string, c column) figure {
	rounds := a.values(scenario, peer, c.key)
	return figure{quantile(rounds, 0.5) / c.divisor, quantile(rounds, 0) / c.divisor, quantile(rounds, 1) / c.divisor, a.failed(scenario, peer)}
}

// ratios divides one peer's value for key by another peer's value, round by round.
func (a results) ratios(scenario, peer, to, key string) []float64 {
	var vs []float64
	for _, r := range a[scenario][peer] {
		i := slices.IndexFunc(a[scenario][to], func(o roundRecord) bool { return o.Round == r.Round })
		if i < 0 {
			continue
		}
		if v, w := r.Values[key], a[scenario][to][i].Values[key]; v > 0 && w > 0 {
			vs = append(vs, v/w)
		}
	}
	return vs
}

// loadAverage returns the system's load over the last minute, or "" if it is unknown.
func loadAverage() string {
	b, _ := os.ReadFile("/proc/loadavg")
	one, _, _ := strings.Cut(string(b), " ")
	return one
}
