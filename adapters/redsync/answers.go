package redsync

import "errors"

// vote is the kind of a server's answer.
type vote uint8

const (
	pending   vote = iota
	agreed         // it did what was asked
	refused        // the key is not the caller's
	foundFree      // there was nothing to release
	failed         // the outcome is unknown
	skipped        // no request was needed
)

type answer struct {
	vote vote
	err  error // why it failed
}

func failure(err error) answer { return answer{failed, err} }

// answers has the answer of each server to one call.
type answers []answer

func (all answers) count(v vote) (n int) {
	for _, a := range all {
		if a.vote == v {
			n++
		}
	}
	return n
}

func (all answers) majority(v vote) bool { return all.count(v) > len(all)/2 }

// settled reports whether the pending answers can't change if a majority has agreed, or has refused.
func (all answers) settled() bool {
	leading := max(all.count(agreed), all.count(refused))
	return leading > len(all)/2 || leading+all.count(pending) <= len(all)/2
}

// err returns the error that the original has for these answers, or nil if all have agreed.
func (all answers) err() error {
	var refusers []int
	var each []error
	for node, a := range all {
		switch a.vote {
		case refused:
			refusers = append(refusers, node)
			each = append(each, &ErrNodeTaken{Node: node})
		case foundFree:
			each = append(each, ErrLockAlreadyExpired)
		case failed:
			each = append(each, &RedisError{Node: node, Err: a.err})
		}
	}
	if all.majority(refused) {
		return &ErrTaken{Nodes: refusers}
	}
	return errors.Join(each...)
}
