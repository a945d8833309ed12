package command

import (
	"errors"
	"fmt"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
)

// These are the exit codes of dmutex itself. Codes that also appear in sysexits.h have the same
// meaning as there.
const (
	codeUsage       = 64
	codeUnreachable = 69
	codeNotAcquired = 75
	codeLost        = 76
	codeSignal      = 128
)

// exitCodeHelp is the table of exit codes in the help of run.
const exitCodeHelp = `   0 to 255  that of COMMAND
   64        wrong usage, URL or config file; COMMAND was not run
   69        the lock server can't be reached or used; COMMAND was not run
   75        another process has the lock; COMMAND was not run (see -E)
   76        the lock was lost, or --max-hold is over
   126, 127  COMMAND can't be run, or does not exist
   128+N     signal N ended COMMAND, or dmutex while it waited`

// exitError says how dmutex exits. If err is nil, dmutex prints nothing.
type exitError struct {
	code       int
	err        error
	beforeExit func() // called after everything else, if not nil
}

func (e *exitError) Error() string {
	if e.err == nil {
		return fmt.Sprint("exit code ", e.code)
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

func exitErrorf(code int, format string, args ...any) *exitError {
	return &exitError{code: code, err: fmt.Errorf(format, args...)}
}

// toExitError returns the *exitError for a backend's error, or nil if err is nil.
func toExitError(err error) error {
	if _, done := errors.AsType[*exitError](err); done || err == nil {
		return err
	}
	if isUsageError(err) || errors.Is(err, errors.ErrUnsupported) {
		return &exitError{code: codeUsage, err: err}
	}
	return &exitError{code: codeUnreachable, err: err}
}

// isUsageError reports whether err is about the user's input.
func isUsageError(err error) bool {
	_, invalid := errors.AsType[*backend.InvalidError](err)
	_, misconfigured := errors.AsType[*backends.Error](err)
	return invalid || misconfigured
}

// exitForWriteError returns the *exitError for an error from writing to stdout, or nil if err is
// nil.
func exitForWriteError(err error) error {
	switch {
	case err == nil:
		return nil
	case isBrokenPipe(err):
		// Exit with code 0: a reader such as head closes the pipe once it has read enough.
		return &exitError{}
	}
	return &exitError{code: codeUnreachable, err: err}
}
