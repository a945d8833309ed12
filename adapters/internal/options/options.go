// Package options gives the With of an adapter the meaning of mutex.Leased.With.
package options

import (
	"cmp"
	"strings"

	"github.com/distmutex/distmutex/mutex"
)

// Merge returns present with the fields that are set in o.
func Merge(present, o mutex.LockOptions) mutex.LockOptions {
	return mutex.LockOptions{
		TTL:     cmp.Or(o.TTL, present.TTL),
		MinHold: cmp.Or(o.MinHold, present.MinHold),
		MaxHold: cmp.Or(o.MaxHold, present.MaxHold),
		Label:   cmp.Or(strings.Clone(o.Label), present.Label),
	}
}
