package quorum_test

import (
	"fmt"

	"github.com/distmutex/distmutex/backend/quorum"
)

// A node gets this owner from a quorum of three, and refuses it while one of the others reads.
func ExampleTwins() {
	fmt.Println(quorum.Twins("ann/reader/1/3"))
	// Output: [ann/reader/0/3 ann/reader/2/3]
}
