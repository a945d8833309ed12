// Command bench measures distmutex and other locks, its peers, on real servers.
//
//	go run . [-scenario one,free,…] [-peer distmutex,…] [-rounds 5] [-seconds 0.2] [-out folder] [-page file.md [-readme file.md]]
//
// Without -scenario it measures all rows of doc/performance.md. It saves a line of JSON for each
// round and peer. It then prints the tables of that page, and each scenario's medians with their
// quartiles. -page pastes the tables and the plot into the page, and -readme pastes the short table
// into the README. With -report it measures nothing, and uses the results saved in the folder.
//
// If a peer fails, its table cells say "failed". The other peers are still measured, and the exit
// status is 1.
package main

import "github.com/distmutex/distmutex/test/loads/bench/internal/contest"

func main() { contest.Main() }
