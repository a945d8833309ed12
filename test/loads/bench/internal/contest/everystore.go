package contest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// everyStoreScenario names the scenario that runs BenchmarkStores of test/stores/command. That
// benchmark is a separate binary, so that this one need not link the client libraries of all
// stores.
const everyStoreScenario = "stores"

// storeNames are the sub-benchmarks of BenchmarkStores.
var storeNames = []string{"Redis", "quorum", "PostgreSQL", "MariaDB", "SQLite", "Kubernetes", "etcd", "MinIO"}

// The keys of these columns are the units that BenchmarkStores reports.
var storeColumns = []column{
	{heading: "a cycle", key: "cycle-ms", divisor: 1, digits: 2},
	{heading: "a hand-over", key: "hand-over-ms", divisor: 1, digits: 2},
}

func measureEveryStore(ctx context.Context, s settings, sc scenario, raw io.Writer) error {
	return measureOnce(s, sc, raw, func(store string) (map[string]float64, error) {
		ctx, cancel := context.WithTimeout(ctx, stepTimeout)
		defer cancel()
		text, err := runUnpinned(ctx, s.storesProgram, "-test.run=^$", "-test.v", "-test.bench=^BenchmarkStores$/^"+store+"$")
		if err != nil {
			return nil, err
		}
		return storeFigures(text)
	})
}

// runUnpinned runs a program on all cores.
func runUnpinned(ctx context.Context, program string, args ...string) (string, error) {
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout = &out
	cmd.Stderr = &out
	cmd.WaitDelay = time.Second
	if err := startUnpinned(cmd); err != nil {
		return "", err
	}
	if err := cmd.Wait(); err != nil {
		return "", fmt.Errorf("%w\n%s", err, &out)
	}
	return out.String(), nil
}

// storeFigures parses the output of one benchmark. If the benchmark was skipped, the error contains
// the reason.
func storeFigures(text string) (map[string]float64, error) {
	words := strings.Fields(text)
	figures := map[string]float64{}
	for _, c := range storeColumns {
		unit := slices.Index(words, c.key)
		if unit < 1 {
			return nil, fmt.Errorf("the benchmark reported no %s:\n%s", c.key, text)
		}
		figures[c.key] = floatOrZero(words[unit-1])
	}
	return figures, nil
}
