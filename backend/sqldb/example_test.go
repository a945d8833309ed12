package sqldb_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"

	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/mutex"
)

func ExampleNew() {
	ctx := context.Background()
	// The driver needs import _ "github.com/jackc/pgx/v5/stdlib".
	db, err := sql.Open("pgx", "postgres://localhost/app")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	db.SetMaxOpenConns(4) // this pool serves only the locks

	b, err := sqldb.New(db, sqldb.PostgreSQL, nil)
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
		fmt.Println("the report is ours")
		return nil
	})
	if err != nil {
		log.Print(err)
	}
}

func ExampleSchema() {
	statement, err := sqldb.Schema(sqldb.PostgreSQL, "billing.locks")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(statement)
	// Output: CREATE TABLE IF NOT EXISTS "billing"."locks" (name bytea PRIMARY KEY, version text NOT NULL, record text NOT NULL)
}
