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
	db, err := sql.Open("sqlite", "file:locks.db?_pragma=journal_mode(WAL)&_pragma=synchronous(NORMAL)")
	if err != nil {
		log.Fatal(err)
	}
	db.SetMaxOpenConns(1)
	b, err := sqldb.New(db, sqldb.SQLite, nil)
	if err != nil {
		log.Fatal(err)
	}
	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		log.Fatal(err)
	}
	err = locks.Mutex("report").Do(context.Background(), func(context.Context) error {
		log.Print("one process at a time")
		time.Sleep(2 * time.Second)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
