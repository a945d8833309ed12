// Measure runs loads in virtual time, and prints a line of JSON with the figures of each. It judges nothing.
//
//	go run ./test/loads/compare/measure               lists the kinds of load
//	go run ./test/loads/compare/measure hiccup/cas    runs one of them
//
// It is built against released commits too, so it may use only the public API of 8b9103b.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

var seeds = flag.Uint64("seeds", 2, "the number of loads to draw of each kind")

// loads draw their parameters, start their callers, and return. They may also wait.
var loads = map[string]func(*world){
	// keys.go
	"steady":      steady,
	"busy":        busy,
	"slowdown":    slowdown,
	"spell":       spell,
	"hiccup":      hiccup,
	"burst":       burst,
	"slow-writes": slowWrites,
	"slow-keys":   slowKeys,
	"silent":      silent,
	"hanging":     hanging,
	"exodus":      exodus,
	"waiters":     waiters,
	"workers":     workers,
	"flood":       flood,
	"stall":       stall,
	"hoard":       hoard,

	// contention.go
	"crowd":          crowd,
	"tight-loop":     tightLoop,
	"pausing-loop":   pausingLoop,
	"semaphore":      semaphore,
	"tight-writer":   tightWriter,
	"pausing-writer": pausingWriter,
	"long-read":      longRead,
}

// result is a line of the output.
type result struct {
	Kind    string
	Seed    uint64
	Drawn   string
	Figures map[string]float64
}

func main() {
	testing.Init()
	flag.Parse()
	if flag.NArg() == 0 {
		fmt.Println(strings.Join(kinds(), "\n"))
		return
	}
	// Only a test can have virtual time.
	testing.Main(regexp.MatchString, []testing.InternalTest{{Name: "measure", F: measureAll}}, nil, nil)
}

// kinds returns each load on each store.
func kinds() []string {
	var all []string
	for _, load := range slices.Sorted(maps.Keys(loads)) {
		for _, store := range slices.Sorted(maps.Keys(stores)) {
			all = append(all, load+"/"+store)
		}
	}
	return all
}

func measureAll(t *testing.T) {
	for _, kind := range flag.Args() {
		if !slices.Contains(kinds(), kind) {
			t.Fatalf("%q is no kind of load: run without arguments for a list", kind)
		}
		for seed := range *seeds {
			synctest.Test(t, func(t *testing.T) {
				if err := json.NewEncoder(os.Stdout).Encode(measure(kind, seed)); err != nil {
					t.Fatal(err)
				}
			})
		}
	}
}

func measure(kind string, seed uint64) result {
	load, store, _ := strings.Cut(kind, "/")
	stream := uint64(crc32.ChecksumIEEE([]byte(kind)))
	w := newWorld(stores[store](), rand.New(rand.NewPCG(seed, stream)))
	defer w.close()
	loads[load](w)
	w.callers.Wait()
	return result{Kind: kind, Seed: seed, Drawn: strings.Join(w.drawn, " "), Figures: w.tally.figures()}
}

// must is for the set-up of a load, which can't fail.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
