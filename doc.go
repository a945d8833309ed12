// Package distmutex is a distributed mutex: Lock, TryLock and Unlock across processes and machines. It
// renews a lock in the background, tells a holder in time if its lock is lost, and gives each hold a
// token with which a resource can refuse late writes.
//
// This package has no code. Start with [github.com/distmutex/distmutex/mutex], as the example does.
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
// To add a store, see [github.com/distmutex/distmutex/backend].
//
// # Coming from redsync or redislock
//
// [github.com/distmutex/distmutex/adapters/redsync] and
// [github.com/distmutex/distmutex/adapters/redislock] have their API, so only the imports change.
//
// # In production
//
// [github.com/distmutex/distmutex/fencing] protects a resource from a holder that was paused.
// [github.com/distmutex/distmutex/telemetry] adds traces, metrics and logs. The [manual] has recipes,
// and says which faults each store survives.
//
// [manual]: https://github.com/distmutex/distmutex#documentation
package distmutex
