package progress

import (
	"cmp"
	"errors"
	"sync"
	"time"
)

// ErrOverlap is the error of a run in which exclusion was broken.
var ErrOverlap = errors.New("a writer held a lock beside another holder")

// meter turns the events of a run into Figures. It is safe for concurrent use.
type meter struct {
	mu       sync.Mutex
	began    time.Time
	locks    map[string]*lockUsage
	accounts []*callerStats
	lost     int
	err      error // if set, the figures are invalid
}

func newMeter() *meter { return &meter{locks: make(map[string]*lockUsage)} }

// lockUsage is the state of one lock, as its callers see it.
type lockUsage struct {
	waiters, readers, writers int
	slots                     int // how many writers may hold at once: 1, except in a semaphore

	idle         time.Duration // the total time with waiters and no holder
	countedUntil time.Time     // idle is up to date until this time
}

// advance adds the time since countedUntil to idle, if the lock was idle. Call it before changing
// waiters, readers or writers.
func (u *lockUsage) advance() {
	if u.waiters > 0 && u.readers+u.writers < u.slots {
		u.idle += time.Since(u.countedUntil)
	}
	u.countedUntil = time.Now()
}

// callerStats has the results of one caller.
type callerStats struct {
	caller
	process                *Process
	locks                  []*lockUsage
	acquisitions, failures int
	holds                  int // 1 while the caller holds its locks
}

func (a *callerStats) addWaiters(n int) {
	for _, u := range a.locks {
		u.advance()
		if !a.process.hasStoreDown {
			u.waiters += n
		}
	}
}

func (a *callerStats) addHolders(n int) {
	a.holds += n
	for _, u := range a.locks {
		u.advance()
		if a.isReader {
			u.readers += n
		} else {
			u.writers += n * max(a.weight, 1)
		}
	}
}

func (m *meter) addCaller(p *Process, c caller) *callerStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := &callerStats{caller: c, process: p}
	for _, key := range c.keys() {
		if m.locks[key] == nil {
			m.locks[key] = &lockUsage{slots: max(c.slots, 1)}
		}
		a.locks = append(a.locks, m.locks[key])
	}
	m.accounts = append(m.accounts, a)
	return a
}

func (m *meter) noteWaiting(a *callerStats) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a.addWaiters(1)
}

func (m *meter) noteGaveUp(a *callerStats) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a.addWaiters(-1)
	a.failures++
}

func (m *meter) fail(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.err = cmp.Or(m.err, err)
}

func (m *meter) noteAcquired(a *callerStats) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a.addWaiters(-1)
	a.addHolders(1)
	a.acquisitions++
	for _, u := range a.locks {
		if u.writers > 0 && u.writers+u.readers > u.slots {
			m.err = ErrOverlap
		}
	}
}

func (m *meter) noteReleased(a *callerStats, lost bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a.addHolders(-1)
	if lost {
		m.lost++
	}
}

// reset ends the warm-up by zeroing the statistics. It keeps any lost locks and overlapping holds
// that occurred during the warm-up.
func (m *meter) reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.began = time.Now()
	for _, u := range m.locks {
		u.advance()
		u.idle = 0
	}
	for _, a := range m.accounts {
		a.process.resetRequests()
		if a.pace != paceOnce { // keep the result of a caller that calls only once
			a.acquisitions = 0
			a.failures = 0
		}
	}
}

// figures returns what was measured since reset.
func (m *meter) figures() (Figures, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err != nil {
		return Figures{}, m.err
	}
	seconds := time.Since(m.began).Seconds()
	f := Figures{Share: m.worstShare(), Lost: m.lost}
	for _, u := range m.locks {
		u.advance()
		f.Idle = max(f.Idle, u.idle.Seconds()/seconds)
	}
	callers := make(map[*Process]float64)
	checks := make(map[*Process]float64)
	for _, a := range m.accounts {
		callers[a.process]++
		if a.holds > 0 && a.holdTime == endlessHold {
			checks[a.process] = a.process.HolderChecks
		}
	}
	for p, n := range callers {
		f.Requests = max(f.Requests, (float64(p.requests())/seconds-checks[p])/n)
	}
	return f, nil
}

// worstShare returns Figures.Share.
func (m *meter) worstShare() float64 {
	worst := 1.0
	var loops []*callerStats
	var loopTurns, triedTurns int
	for _, a := range m.accounts {
		switch {
		case a.process.hasStoreDown, a.process.isKilled():
		case a.onlyTries:
			triedTurns += a.acquisitions
		case a.pace == paceLoop:
			loops = append(loops, a)
			loopTurns += a.acquisitions
		// Count a one-time caller only if its call failed. Otherwise it may just be waiting for its
		// turn.
		case a.pace == paceStream, a.pace == paceTicks, a.failures > 0:
			worst = min(worst, ratio(a.acquisitions, a.acquisitions+a.failures))
		}
	}
	// Add the acquisitions of callers that never wait to the total that the looping callers should
	// have shared. Each of them took a turn that a waiting caller could have had.
	loopTurns += triedTurns
	for _, a := range loops {
		worst = min(worst, ratio(a.acquisitions*len(loops), loopTurns))
	}
	return worst
}

// ratio returns part/whole, or zero if both are zero.
func ratio(part, whole int) float64 { return float64(part) / float64(max(whole, 1)) }
