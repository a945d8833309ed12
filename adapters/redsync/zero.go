package redsync

import "context"

// zeroStore is the store of a zero Mutex, which programs' mocks return in place of a held lock.
type zeroStore struct{}

func (zeroStore) lock(context.Context, *settings, string, int) (hold, string, error) {
	return nil, "", &ErrTaken{}
}

func (zeroStore) adopt(string) hold { return zeroHold{} }

// zeroHold is the hold of a zero Mutex, and answers as the original library does. Such a Mutex has
// no servers, so that library finds both a majority of grants and a majority of refusals.
type zeroHold struct{ noHold }

func (zeroHold) unlock(context.Context, *settings) (bool, error) { return true, nil }
func (zeroHold) extend(context.Context, *settings) (bool, error) { return false, ErrExtendFailed }
func (zeroHold) valid(context.Context, *settings) (bool, error)  { return true, &ErrTaken{} }
