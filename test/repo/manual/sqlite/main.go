package main

import (
	"context"
	"database/sql"
	"log"
	"time"

	_ "modernc.org/sqlite" // needs no cgo

	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/mutex"
)

func main() {
	ctx := context.Background()
	db, err := sql.Open("sqlite", "file:locks.db?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	db.SetMaxOpenConns(1)
	b, err := sqldb.New(db, sqldb.SQLite, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer b.Close(ctx)
	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)
	err = locks.Mutex("report").Do(ctx, func(context.Context) error {
		log.Print("one process at a time")
		time.Sleep(2 * time.Second)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
