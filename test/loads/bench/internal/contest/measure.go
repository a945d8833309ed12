package contest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// stepTimeout limits a step that normally takes seconds, so that a peer that hangs leaves time for
// the other peers.
const stepTimeout = time.Minute

// measure runs one scenario, and overwrites the scenario's file of records. If a peer fails,
// measure records the error and continues with the other peers. It returns an error only if it
// can't write the file.
func measure(ctx context.Context, s settings, sc scenario) error {
	sc.peers = slices.DeleteFunc(slices.Clone(sc.peers), func(peer string) bool { return peer != idealPeer && !s.includesPeer(peer) })
	if len(sc.peers) == 0 {
		return nil
	}
	raw, err := os.Create(filepath.Join(s.outDir, sc.name+".jsonl"))
	if err != nil {
		return err
	}
	defer raw.Close()
	cause := runRounds(ctx, s, sc, raw)
	if cause == nil {
		return nil
	}
	for _, peer := range sc.peers {
		if err := s.saveRecord(raw, failureRecord(sc.name, peer, cause)); err != nil {
			return err
		}
	}
	return nil
}

// saveRecord writes a record, and a line of progress.
func (s settings) saveRecord(raw io.Writer, r roundRecord) error {
	r.Machine = s.machine
	fmt.Fprintf(s.log, "  %d %-25s %s\n", r.Round, r.Peer, r)
	return r.write(raw)
}

// runRounds lets the peers take turns, round by round. If it returns an error, all peers have
// failed.
func runRounds(ctx context.Context, s settings, sc scenario, raw io.Writer) (err error) {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	h := newFakeTB()
	defer h.finish(&err)
	if sc.name == everyStoreScenario {
		return measureEveryStore(ctx, s, sc, raw)
	}
	fleets, err := h.startFleets(ctx, s, sc, raw)
	if err != nil || len(fleets) == 0 {
		return err
	}
	for n := range s.rounds + 1 { // round 0 is a warm-up
		if n == 1 && sc.fault != nil {
			sc.fault(fleets[0].servers)
		}
		if sc.isOpenLoad() {
			err = runOpenLoadRound(ctx, s, sc, fleets, n, raw)
		} else {
			err = runRound(ctx, s, fleets, n, raw)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// measureOnce calls figures once for each peer and saves the results. It serves scenarios without
// rounds.
func measureOnce(s settings, sc scenario, raw io.Writer, figures func(peer string) (map[string]float64, error)) error {
	for _, peer := range sc.peers {
		r := roundRecord{Scenario: sc.name, Peer: peer, Round: 1, When: time.Now().UTC(), Load: loadAverage()}
		var err error
		if r.Values, err = figures(peer); err != nil {
			r = failureRecord(sc.name, peer, err)
		}
		if err := s.saveRecord(raw, r); err != nil {
			return err
		}
	}
	return nil
}

// startFleets starts the servers, and the processes of each peer. They run until h finishes.
func (h *fakeTB) startFleets(ctx context.Context, s settings, sc scenario, raw io.Writer) (fleets []*fleet, err error) {
	on, err := h.startServers(ctx, s.flavour, sc)
	if err != nil {
		return nil, err
	}
	for _, peer := range sc.peers {
		if peer == idealPeer { // the ideal lock is computed, not run
			continue
		}
		profile := ""
		if s.profile {
			profile = filepath.Join(s.outDir, sc.name+"-"+strings.ReplaceAll(peer, "/", "-"))
		}
		f, err := h.startFleet(ctx, sc, peer, profile, on)
		if err != nil {
			if err := s.saveRecord(raw, failureRecord(sc.name, peer, err)); err != nil {
				return nil, err
			}
			continue
		}
		h.Cleanup(f.stop)
		fleets = append(fleets, f)
	}
	return fleets, nil
}

// maxSlowRounds is how often a library may far exceed the length of a round before its remaining
// rounds are skipped. A few rounds are enough to measure such a slow library.
const maxSlowRounds = 2

// runRound runs round n for each peer in turn.
func runRound(ctx context.Context, s settings, fleets []*fleet, n int, raw io.Writer) error {
	for i := range fleets {
		f := fleets[(i+n)%len(fleets)] // rotate, so that no peer always goes first
		if f.failed || f.slowRoundCount >= maxSlowRounds {
			continue
		}
		began := time.Now()
		length := max(s.roundLength, f.minRoundLength)
		if n == 0 {
			length = min(length, time.Second/2)
		}
		r, err := f.round(ctx, length)
		switch {
		case err != nil:
			r = failureRecord(f.scenario, f.peer, errors.Join(context.Cause(ctx), err))
			f.failed = true
		case n == 0:
			continue
		}
		if time.Since(began) > 3*length+time.Second {
			f.slowRoundCount++
		}
		r.Round = n
		if err := s.saveRecord(raw, r); err != nil {
			return err
		}
	}
	return nil
}
