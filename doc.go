// Package distmutex is a distributed mutex with pluggable backends. One Mutex interface, with
// Lock(ctx) and Unlock(ctx), excludes other processes and machines, and can stand in for a
// sync.Locker.
//
// This package has no code. A program needs package [github.com/distmutex/distmutex/mutex] and one
// backend:
//
//	locks, err := mutex.NewSession(memory.New(nil), nil) // one session for the whole process
//	...
//	var m mutex.Mutex = locks.Mutex("report")
//	if err := m.Lock(ctx); err != nil {
//		return err
//	}
//	defer m.Unlock(ctx)
//
// The [manual] has recipes, and says which faults each store survives.
//
// # Stores
//
// A backend keeps the locks in a store. Choose one:
//
//   - [github.com/distmutex/distmutex/backend/redis]: Redis or Valkey, one server or a quorum
//   - [github.com/distmutex/distmutex/backend/sqldb]: PostgreSQL, MySQL, MariaDB or SQLite
//   - [github.com/distmutex/distmutex/backend/kubernetes]: the Leases of a cluster
//   - [github.com/distmutex/distmutex/backend/etcd]: etcd
//   - [github.com/distmutex/distmutex/backend/s3]: a bucket
//   - [github.com/distmutex/distmutex/backend/memory]: one process, for tests
//
// # Middleware
//
// Each of these layers is optional, and works over every backend:
//
//   - [github.com/distmutex/distmutex/retry] repeats failed requests, with jittered pauses.
//   - [github.com/distmutex/distmutex/telemetry] adds OpenTelemetry spans and metrics, and log
//     records.
//   - [github.com/distmutex/distmutex/fencing] gives tokens to a backend that has none. It also
//     helps a resource to refuse the late write of a holder that was paused.
//
// # Writing a backend
//
// Only authors of backends and layers need the details of [github.com/distmutex/distmutex/backend].
// Package [github.com/distmutex/distmutex/conformance] tests their work.
//
// # Coming from redsync or redislock
//
// [github.com/distmutex/distmutex/adapters/redsync] and
// [github.com/distmutex/distmutex/adapters/redislock] have the API of those libraries, so only your
// imports change.
//
// [manual]: https://github.com/distmutex/distmutex#documentation
package distmutex
