// Command bench measures distmutex beside its peers on real servers.
//
//	go run . [-scenario one,free,…] [-peer distmutex,…] [-rounds 7] [-seconds 0.1] [-out folder] [-page file.md]
//
// Without -scenario it measures the rows of doc/performance.md. It keeps what was measured, a line
// of JSON for each round and peer, and prints the tables of that page, and for each scenario the
// medians with their quartiles. -page pastes the tables and the plot into the page. With -report
// it measures nothing and uses what the folder has.
//
// A lock that fails has "failed" in its cells. The others are still measured, and the exit status is 1.
package main

import "github.com/distmutex/distmutex/test/bench/internal/contest"

func main() { contest.Main() }
