package quorum_test

import (
	"fmt"

	"github.com/distmutex/distmutex/backend/quorum"
)

// A quorum of three nodes sends the reader "ann" to node 1 as the owner "ann/reader/1/3". That node
// must refuse the reader while either of the owners that Twins returns holds the key.
func ExampleTwins() {
	fmt.Println(quorum.Twins("ann/reader/1/3"))
	// Output: [ann/reader/0/3 ann/reader/2/3]
}
