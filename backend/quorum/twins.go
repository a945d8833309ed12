package quorum

import (
	"strconv"
	"strings"
)

// readerSuffix is a part of a reader's owner on a node. It separates the caller's owner from the
// node's index and the number of nodes. The nodes store that owner, and Twins parses it.
const readerSuffix = "/reader/"

// readerOwnerOnNode returns the owner that a reader has on the node with this index.
func readerOwnerOnNode(owner string, index, nodes int) string {
	return owner + readerSuffix + strconv.Itoa(index) + "/" + strconv.Itoa(nodes)
}

// Twins takes the owner of a reader on one node, and returns the owners that the same reader has on
// the other nodes, or nil if no quorum made that owner. It is for a node that is an Identifier and
// shares leases. The node must refuse a new reader while one of those other owners holds the key.
// Otherwise a server that is behind two nodes would have two votes.
func Twins(owner string) (twins []string) {
	at := strings.LastIndex(owner, readerSuffix)
	if at < 0 {
		return nil
	}
	own, all, _ := strings.Cut(owner[at+len(readerSuffix):], "/")
	const bits = 10 // no quorum has a thousand nodes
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
