package quorum_test

import (
	"fmt"

	"github.com/distmutex/distmutex/backend/quorum"
)

// A quorum of three sends this owner to one of its nodes. The node must refuse it while either of
// the returned owners holds the key.
func ExampleTwins() {
	fmt.Println(quorum.Twins("ann/reader/1/3"))
	// Output: [ann/reader/0/3 ann/reader/2/3]
}
