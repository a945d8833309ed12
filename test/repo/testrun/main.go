// Command testrun runs go test, and prints its progress at least every 15 seconds. It shows each
// failure when it happens, and hides the output of other tests. Its final summary gives the tests
// that are left to other make targets, the tests that could not be checked here, a command that
// repeats each failure, and the counts.
//
//	testrun [-skips] [-left-out FILE] -- ARGUMENTS OF GO TEST
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"time"
)

func main() {
	skips := flag.Bool("skips", false, "name each skipped test and case, with its reason")
	leftOut := flag.String("left-out", "", "write to this `file` which tests were left to make full")
	flag.Parse()
	// Catch interrupts, so that the summary is still printed. go test receives the same interrupt,
	// and exits.
	signal.Notify(make(chan os.Signal, 1), os.Interrupt)

	r := newReport(os.Stdout)
	err := run(r, flag.Args())
	r.summarize(repeatCommand(flag.Args()), *skips)
	if err == nil && *leftOut != "" {
		err = os.WriteFile(*leftOut, []byte(r.runPatternsForMakeFull()), 0o666)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "testrun:", err)
		os.Exit(1)
	}
}

func run(r *report, args []string) error {
	cmd := exec.Command("go", append([]string{"test", "-json"}, args...)...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	return errors.Join(readEvents(r, events), cmd.Wait())
}

// maxSilence is the longest time without output.
const maxSilence = 15 * time.Second

// readEvents decodes the JSON events of go test from in, and adds them to r.
func readEvents(r *report, in io.Reader) error {
	events, ended := make(chan event), make(chan error, 1)
	go func() {
		defer close(events)
		for lines := json.NewDecoder(in); ; {
			var e event
			if err := lines.Decode(&e); err != nil {
				ended <- err
				return
			}
			events <- e
		}
	}()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if time.Since(r.lastPrinted) >= maxSilence {
				r.printProgress()
			}
		case e, ok := <-events:
			if ok {
				r.add(e)
				continue
			}
			if err := <-ended; err != io.EOF {
				return err
			}
			return nil
		}
	}
}
