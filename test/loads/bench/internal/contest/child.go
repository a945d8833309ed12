package contest

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/pprof"
	"strconv"
	"time"
)

// childEnv names the environment variable that marks the benchmark's child processes.
const childEnv = "DISTMUTEX_BENCH_PROCESS"

// job is what a process does in each round.
type job interface {
	round(o roundRequest, r *roundReport) error
	close()
}

func newJob(s *jobSpec) (job, error) {
	switch s.Job {
	case "cycles":
		return newClosedLoopJob(s)
	case "calls":
		return newOpenLoadJob(s)
	}
	return nil, fmt.Errorf("there is no job %q", s.Job)
}

// runChild is the main function of a child process. It reads a jobSpec and signals that it is
// ready. It then runs a round and writes a report for each roundRequest, until its input ends.
func runChild(in io.Reader, out io.Writer) error {
	dec, enc := json.NewDecoder(bufio.NewReader(in)), json.NewEncoder(out)
	var s jobSpec
	if err := dec.Decode(&s); err != nil {
		return err
	}
	if s.Profile != "" {
		runtime.MemProfileRate = 16 << 10 // finer than the default, but still cheap
	}
	j, err := newJob(&s)
	if err != nil {
		return err
	}
	defer j.close()
	if s.Profile != "" {
		end, err := startProfile(s.Profile)
		if err != nil {
			return err
		}
		defer end()
	}
	if err := enc.Encode(&roundReport{}); err != nil {
		return err
	}
	for {
		var o roundRequest
		if err := dec.Decode(&o); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := enc.Encode(runRequestedRound(j, o)); err != nil {
			return err
		}
	}
}

// startProfile starts a CPU profile, and samples allocations over the life of the process.
func startProfile(name string) (end func(), err error) {
	cpu, err := os.Create(name + ".cpu")
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(cpu); err != nil {
		return nil, err
	}
	return func() {
		pprof.StopCPUProfile()
		cpu.Close()
		if mem, err := os.Create(name + ".mem"); err == nil {
			pprof.Lookup("allocs").WriteTo(mem, 0)
			mem.Close()
		}
	}, nil
}

// runRequestedRound runs one round of j, and returns its report. It measures allocations and CPU
// time for the whole process, so they include a little overhead of the harness.
func runRequestedRound(j job, o roundRequest) *roundReport {
	r := &roundReport{Sums: map[string]float64{}, Samples: map[string][]float64{}}
	runtime.GC()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	cpu := cpuTime()
	time.Sleep(time.Until(o.At))
	began := time.Now()
	if err := j.round(o, r); err != nil {
		r.Err = err.Error()
	}
	r.Sums["seconds"] = cmp.Or(r.Sums["seconds"], time.Since(began).Seconds())
	r.Sums["cpu"] = (cpuTime() - cpu).Seconds()
	runtime.ReadMemStats(&after)
	r.Sums["mallocs"] = float64(after.Mallocs - before.Mallocs)
	r.Sums["bytes"] = float64(after.TotalAlloc - before.TotalAlloc)
	return r
}

func itoa(n int) string { return strconv.Itoa(n) }

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
