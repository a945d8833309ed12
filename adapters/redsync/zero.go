package redsync

import "context"

// zeroStore is the store of a zero Mutex. A zero Mutex has to work because the mocks of some
// programs return one in place of a held lock.
type zeroStore struct{}

func (zeroStore) lock(context.Context, *settings, string, int) (hold, string, error) {
	return nil, "", &ErrTaken{}
}

func (zeroStore) adopt(string) hold { return zeroHold{} }

// zeroHold is the hold of a zero Mutex, and answers as the original library does. A zero Mutex has
// no servers, so the original concludes both that a majority has agreed and that a majority has
// refused. That is why valid returns true together with an *ErrTaken.
type zeroHold struct{ noHold }

func (zeroHold) unlock(context.Context, *settings) (bool, error) { return true, nil }
func (zeroHold) extend(context.Context, *settings) (bool, error) { return false, ErrExtendFailed }
func (zeroHold) valid(context.Context, *settings) (bool, error)  { return true, &ErrTaken{} }
