// Package sim runs the real mutex, quorum, fencing and retry code on simulated nodes, in a bubble
// of testing/synctest. It injects faults of the network, servers, clocks and processes, and checks
// the results against a set of laws.
//
// A seed always produces the same schedule. For that, the order of events must not depend on Go's
// scheduler:
//
//   - The fate of a message is drawn from the seed and the message's identity, not from a stream
//     that many goroutines share.
//   - Delays are exact to the nanosecond, and a delay is extended if it would end in an instant
//     that is already in use. Where the library does several things in one instant, each gets a
//     different small delay on its way to the next layer.
//   - The library's own randomness comes from its owners. The owners of attempts are drawn from the
//     seed and the key. Other owners come from crypto/rand, which testing/cryptotest makes
//     repeatable.
//
// All clients use the bubble's clock, and each node has its own clock. To simulate a client whose
// clock runs fast or slow, the nodes count its terms as longer or shorter, which has the same
// effect. To simulate a suspended machine, all of the client's terms end earlier by the length of
// the suspension.
package sim
