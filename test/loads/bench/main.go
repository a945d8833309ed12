// Command bench measures distmutex beside its peers on real servers.
//
//	go run . [-scenario one,free,…] [-peer distmutex,…] [-rounds 5] [-seconds 0.2] [-out folder] [-page file.md [-readme file.md]]
//
// Without -scenario it measures all rows of doc/performance.md. It keeps what was measured, a line
// of JSON for each round and peer, and prints the tables of that page, and for each scenario the
// medians with their quartiles. -page pastes the tables and the plot into the page, and -readme the
// short table into the README. With -report it measures nothing and uses what the folder has.
//
// A lock that fails has "failed" in its cells. The others are still measured, and the exit status is 1.
package main

import "github.com/distmutex/distmutex/test/loads/bench/internal/contest"

func main() { contest.Main() }
