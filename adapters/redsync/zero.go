package redsync

import "context"

// zeroStore is the store of a zero Mutex, which programs' mocks return in place of a held lock.
type zeroStore struct{}

func (zeroStore) lock(context.Context, *settings, string, int) (hold, string, error) {
	return nil, "", &ErrTaken{}
}

func (zeroStore) adopt(string) hold { return zeroHold{} }

// zeroHold answers as the original library's zero Mutex does. There, zero servers count as a
// majority, both of grants and of refusals.
type zeroHold struct{ noHold }

func (zeroHold) unlock(context.Context, *settings) (bool, error) { return true, nil }
func (zeroHold) extend(context.Context, *settings) (bool, error) { return false, ErrExtendFailed }
func (zeroHold) valid(context.Context, *settings) (bool, error)  { return true, &ErrTaken{} }
