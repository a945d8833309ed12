package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
)

var errFromProgram = errors.New("the program's own")

// describeError returns, as text, everything that a program can find out about err.
func describeError(err error) string {
	if err == nil {
		return "ok"
	}
	facts := []string{fmt.Sprintf("%T", err)}
	for _, sentinel := range []error{
		redsync.ErrFailed, redsync.ErrExtendFailed, redsync.ErrLockAlreadyExpired, redislock.ErrNotObtained, redislock.ErrLockNotHeld,
		context.Canceled, context.DeadlineExceeded, syscall.ECONNREFUSED, errFromProgram,
	} {
		if err == sentinel {
			facts = append(facts, "== "+sentinel.Error())
		} else if errors.Is(err, sentinel) {
			facts = append(facts, "is "+sentinel.Error())
		}
	}
	facts = append(facts, fmt.Sprint("as ",
		hasErrorType[*redsync.ErrTaken](err), hasErrorType[*redsync.ErrNodeTaken](err), hasErrorType[*redsync.RedisError](err),
		hasErrorType[redsync.ErrTaken](err), hasErrorType[redsync.ErrNodeTaken](err), hasErrorType[redsync.RedisError](err)))
	// Include the error's text only if there is one server. With several servers, the text depends
	// on the order of their replies.
	if len(clients) == 1 {
		facts = append(facts, err.Error())
	}
	return fmt.Sprintf("%q", facts)
}

func hasErrorType[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}
