package quorum

import (
	"strconv"
	"strings"
)

// readerSuffix is the separator in the owner that a node stores for a reader, which has the form
// "<owner>/reader/<node index>/<number of nodes>". Twins parses that form.
const readerSuffix = "/reader/"

// readerOwnerOnNode returns the owner that a reader has on the node with this index.
func readerOwnerOnNode(owner string, index, nodes int) string {
	return owner + readerSuffix + strconv.Itoa(index) + "/" + strconv.Itoa(nodes)
}

// Twins takes the owner of a reader on one node, and returns the owners that the same reader has on
// the other nodes. It returns nil if the owner was not created by a quorum.
//
// A node that is an Identifier and grants shared leases must refuse a new reader while one of that
// reader's twins holds the key. Otherwise a server that is behind two nodes would have two votes.
func Twins(owner string) (twins []string) {
	at := strings.LastIndex(owner, readerSuffix)
	if at < 0 {
		return nil
	}
	own, all, _ := strings.Cut(owner[at+len(readerSuffix):], "/")
	const bits = 10 // reject numbers above 1023, since no quorum is that large
	index, indexErr := strconv.ParseUint(own, 10, bits)
	nodes, nodesErr := strconv.ParseUint(all, 10, bits)
	if indexErr != nil || nodesErr != nil || index >= nodes {
		return nil
	}
	for i := range int(nodes) {
		if i != int(index) {
			twins = append(twins, readerOwnerOnNode(owner[:at], i, int(nodes)))
		}
	}
	return twins
}
