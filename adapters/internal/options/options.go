// Package options makes the With method of an adapter merge options as mutex.Leased.With does.
package options

import (
	"cmp"
	"strings"

	"github.com/distmutex/distmutex/mutex"
)

// Merge returns present, overridden by the non-zero fields of o.
func Merge(present, o mutex.LockOptions) mutex.LockOptions {
	return mutex.LockOptions{
		TTL:     cmp.Or(o.TTL, present.TTL),
		MinHold: cmp.Or(o.MinHold, present.MinHold),
		MaxHold: cmp.Or(o.MaxHold, present.MaxHold),
		Label:   cmp.Or(strings.Clone(o.Label), present.Label),
	}
}
