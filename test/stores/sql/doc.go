// Package sql tests package sqldb on real databases: PostgreSQL, PgBouncer, MariaDB or MySQL, and
// SQLite. With -short, only the quick tests run, on PostgreSQL and SQLite.
package sql
