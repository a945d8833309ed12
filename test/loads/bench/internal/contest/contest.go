// Package contest benchmarks distmutex and other locks on real servers. Each lock that it measures
// is called a peer. The peers take turns, round by round, so that changes of the machine's speed
// affect all of them. Each scenario has its own processes, which live through all rounds.
package contest

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// settings are the command's flags.
type settings struct {
	scenarios, peers string
	rounds           int
	roundLength      time.Duration
	timeLimit        time.Duration // limits the whole run; 0 means no limit
	outDir           string
	flavour          redistest.Flavour
	storesProgram    string // the test binary that contains BenchmarkStores
	reportOnly       bool
	profile          bool
	pagePath         string // the page that gets the results; may be empty
	readmePath       string // the file that gets the short table; may be empty
	machine          string // a description of this machine
	log              io.Writer
}

func (s settings) includesPeer(peer string) bool {
	return s.peers == "" || slices.Contains(strings.Split(s.peers, ","), peer)
}

// processorName returns the name of the machine's processor, or at least its architecture.
func processorName() string {
	text, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(text)) {
		if field, name, _ := strings.Cut(line, ":"); strings.TrimSpace(field) == "model name" {
			return strings.TrimSpace(name)
		}
	}
	return runtime.GOARCH
}

// Main is the main function of a benchmark command and of its child processes, which run the same
// binary.
func Main() {
	logging.Disable() // go-redis writes a line for each try to reach a node that was killed
	if os.Getenv(childEnv) != "" {
		if err := runChild(os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, "bench process:", err)
			os.Exit(1)
		}
		return
	}
	s := parseFlags()
	pinned, err := pinToCores()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench: pin to cores:", err)
		os.Exit(1)
	}
	s.machine = runtime.Version() + ", " + processorName() + "; " + pinned
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, s, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func parseFlags() settings {
	// Initialize the flags of package testing with their defaults, since the packages that start
	// servers read those flags.
	testing.Init()
	flag.CommandLine.Parse(nil)

	flags := flag.NewFlagSet("bench", flag.ExitOnError)
	s := settings{log: os.Stderr}
	flags.StringVar(&s.scenarios, "scenario", "", "which, by commas; if empty, those of the page. All are: "+strings.Join(namesOf(scenarios), ", "))
	flags.StringVar(&s.peers, "peer", "", "which, by commas; all if empty")
	flags.IntVar(&s.rounds, "rounds", 5, "rounds that count, after one that does not")
	seconds := flags.Float64("seconds", 0.4, "length of a round, unless the scenario needs longer ones")
	flags.StringVar(&s.outDir, "out", "bench-out", "folder for the raw figures, the table and the plot")
	flags.StringVar(&s.pagePath, "page", "", "paste the tables into this page, and write the plot beside it; not with -peer")
	flags.StringVar(&s.readmePath, "readme", "", "paste the short table into this file; only with -page")
	flags.StringVar(&s.storesProgram, "stores", "./stores.test", "the program that go test -c ./test/stores/command makes, for the scenario stores")
	flavour := flags.String("flavour", string(redistest.Redis8), "servers: redis7, redis8 or valkey9")
	flags.BoolVar(&s.reportOnly, "report", false, "measure nothing: print what the folder has")
	flags.BoolVar(&s.profile, "profile", false, "have the first process of each peer write a profile of its CPU time and allocations")
	flags.DurationVar(&s.timeLimit, "limit", 0, "stop after this time, and report what was measured; 0: no limit")
	flags.Parse(os.Args[1:])
	s.roundLength = time.Duration(*seconds * float64(time.Second))
	s.flavour = redistest.Flavour(*flavour)
	return s
}

// run measures the requested scenarios, and then reports all results that are saved in the output
// folder. Its error names the peers that have failed.
func run(ctx context.Context, s settings, w io.Writer) error {
	chosen, err := selectScenarios(s.scenarios)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.outDir, 0o777); err != nil {
		return err
	}
	if !s.reportOnly {
		if err := measureAll(ctx, s, chosen); err != nil {
			return err
		}
	}
	all, err := loadResults(s.outDir)
	if err != nil {
		return err
	}
	table := markdownReport(all)
	if _, err := io.WriteString(w, table); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(s.outDir, "table.md"), []byte(table), 0o666); err != nil {
		return err
	}
	if s.pagePath != "" && s.peers == "" && ctx.Err() == nil {
		if err := publish(all, s.pagePath, s.readmePath); err != nil {
			return err
		}
	}
	if err := os.WriteFile(filepath.Join(s.outDir, "plot.svg"), []byte(plot(all)), 0o666); err != nil {
		return err
	}
	return all.failures(chosen)
}

func measureAll(ctx context.Context, s settings, chosen []scenario) error {
	if s.timeLimit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, s.timeLimit, fmt.Errorf("the run has reached its limit of %v", s.timeLimit))
		defer cancel()
	}
	began := time.Now()
	for _, sc := range chosen {
		fmt.Fprintf(s.log, "%v %s: %s\n", time.Since(began).Round(time.Second), sc.name, sc.title)
		if err := measure(ctx, s, sc); err != nil {
			return fmt.Errorf("%s: %w", sc.name, err)
		}
	}
	return nil
}

func selectScenarios(list string) ([]scenario, error) {
	if list == "" {
		return pageScenarios(), nil
	}
	var chosen []scenario
	for _, name := range strings.Split(list, ",") {
		sc, found := findScenario(name)
		if !found {
			return nil, fmt.Errorf("there is no scenario %q", name)
		}
		chosen = append(chosen, sc)
	}
	return chosen, nil
}
