package migratelock_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"strings"

	"github.com/distmutex/distmutex/adapters/migratelock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Driver stands in for database.Driver, since this module does not import golang-migrate.
type Driver interface {
	Open(url string) (Driver, error)
	Close() error
	Lock() error
	Unlock() error
	Run(migration io.Reader) error
	SetVersion(version int, dirty bool) error
	Version() (version int, dirty bool, err error)
	Drop() error
}

// printingDriver is a database that prints its migrations.
type printingDriver struct{ Driver }

func (printingDriver) Run(migration io.Reader) error {
	text, err := io.ReadAll(migration)
	fmt.Printf("%s\n", text)
	return err
}

func ExampleNew() {
	locks, err := mutex.NewSession(memory.New(nil), nil) // or redis.Open
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(context.Background())

	var db Driver = printingDriver{} // what a driver's WithInstance returns
	locked := migratelock.New[Driver](db, locks.Mutex("migrations"), 0)

	// With migrate.NewWithInstance("iofs", files, "clickhouse", locked), Migrate.Up does this:
	if err := locked.Lock(); err != nil {
		log.Fatal(err)
	}
	defer locked.Unlock()
	if err := locked.Run(strings.NewReader("CREATE TABLE users")); err != nil {
		log.Fatal(err)
	}
	// Output: CREATE TABLE users
}
