// This file is part of the driver for Go, a small web service that runs a test's instructions with Pactum's Go package.
// It implements the same database operations three times: with GORM, database/sql and pgx. Each of these libraries is a
// variant of the driver.

package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
	"pactum.invalid/pactum"
)

const insert = "INSERT INTO notes (n) VALUES ($1) RETURNING id::text"
const insertInMySQL = "INSERT INTO notes (n) VALUES (?)"

// database is a connection pool or an open transaction, with the same methods for GORM, database/sql and pgx.
type database interface {
	exec(ctx context.Context, query string) error
	text(ctx context.Context, query string, argument any) (string, error)
	transaction(ctx context.Context, isReadOnly bool, work func(database) error) error
	write(ctx context.Context, n int) error
	// writeOtherwise inserts n and n+1 with prepared statements, batches or COPY.
	writeOtherwise(ctx context.Context, n int) error
	// openRows sends a query, and returns the function that closes its rows.
	openRows(context.Context) (func(), error)
}

func open(variant, name string, size int) (handle, plain database) {
	url := fmt.Sprintf("postgres://me:secret@127.0.0.1:%s/%s?sslmode=verify-full&sslrootcert=%s",
		os.Getenv("GATEWAY_PORT"), name, os.Getenv("CERTIFICATE"))
	if os.Getenv("WITHOUT_GATEWAY") != "" {
		url = strings.Replace(url, "verify-full", "disable", 1)
	}
	driver, mysqlPort := "pgx", os.Getenv("MYSQL_PORT_"+name)
	if mysqlPort != "" {
		driver, url = "mysql", fmt.Sprintf("me:secret@tcp(127.0.0.1:%s)/%s?%s", mysqlPort, name, mysqlTLS())
	}
	if variant == "pgx" {
		pool := must(pgxpool.New(context.Background(), fmt.Sprint(url, "&pool_max_conns=", size)))
		return withPgx{client.Pool(pool)}, withPgx{pool}
	}

	pool := must(sql.Open(driver, url))
	pool.SetMaxIdleConns(size)
	if variant == "sql" {
		pool.SetMaxOpenConns(size)
		return withSQL{client.SQL(pool), driver}, withSQL{pool, driver}
	}

	// Users of GORM set the limit on db.DB(), which is the handle.
	wrapped := client.SQL(pool)
	wrapped.SetMaxOpenConns(size)
	return openGorm(wrapped, driver), openGorm(pool, driver)
}

// sqlOf returns the handle or pool behind GORM or database/sql.
func sqlOf(d database) *sql.DB {
	if orm, isGorm := d.(withGorm); isGorm {
		return must(orm.db.DB())
	}
	return d.(withSQL).db.(*sql.DB)
}

func mysqlTLS() string {
	if os.Getenv("MYSQL_TLS") == "" {
		return "tls=false"
	}
	return "tls=skip-verify"
}

type withGorm struct{ db *gorm.DB }

type note struct{ ID, N int }

func openGorm(db *sql.DB, driver string) database {
	dialect := postgres.New(postgres.Config{Conn: db})
	if driver == "mysql" {
		dialect = mysql.New(mysql.Config{Conn: db})
	}
	return withGorm{must(gorm.Open(dialect, &gorm.Config{Logger: logger.Discard}))}
}

func (d withGorm) exec(ctx context.Context, query string) error {
	return d.db.WithContext(ctx).Exec(query).Error
}

func (d withGorm) text(ctx context.Context, query string, argument any) (text string, err error) {
	err = d.db.WithContext(ctx).Raw(query, argument).Row().Scan(&text)
	return text, err
}

func (d withGorm) transaction(ctx context.Context, isReadOnly bool, work func(database) error) error {
	run := func(tx *gorm.DB) error { return work(withGorm{tx}) }
	return d.db.WithContext(ctx).Transaction(run, &sql.TxOptions{ReadOnly: isReadOnly})
}

func (d withGorm) write(ctx context.Context, n int) error {
	return d.db.WithContext(ctx).Create(&note{N: n}).Error
}

func (d withGorm) writeOtherwise(ctx context.Context, n int) error {
	prepared := d.db.Session(&gorm.Session{Context: ctx, PrepareStmt: true})
	return prepared.CreateInBatches([]note{{N: n}, {N: n + 1}}, 1).Error
}

func (d withGorm) openRows(ctx context.Context) (func(), error) {
	rows, err := d.db.WithContext(ctx).Raw("SELECT 1").Rows()
	return func() { rows.Close() }, err
}

type withSQL struct {
	db     gorm.ConnPool
	driver string
}

func (d withSQL) exec(ctx context.Context, query string) error {
	_, err := d.db.ExecContext(ctx, query)
	return err
}

func (d withSQL) text(ctx context.Context, query string, argument any) (text string, err error) {
	err = d.db.QueryRowContext(ctx, query, argument).Scan(&text)
	return text, err
}

func (d withSQL) transaction(ctx context.Context, isReadOnly bool, work func(database) error) error {
	tx, err := d.db.(*sql.DB).BeginTx(ctx, &sql.TxOptions{ReadOnly: isReadOnly})
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := work(withSQL{tx, d.driver}); err != nil {
		return err
	}
	return tx.Commit()
}

func (d withSQL) write(ctx context.Context, n int) error {
	if d.driver == "mysql" {
		_, err := d.db.ExecContext(ctx, insertInMySQL, n)
		return err
	}
	_, err := d.text(ctx, insert, n)
	return err
}

func (d withSQL) writeOtherwise(ctx context.Context, n int) error {
	// Prepare the statement with a context that belongs to no Pactum transaction. This imitates code generated by sqlc,
	// which prepares its statements when the program starts.
	if d.driver == "mysql" {
		prepared := must(d.db.PrepareContext(context.Background(), insertInMySQL))
		defer prepared.Close()
		_, first := prepared.ExecContext(ctx, n)
		_, second := prepared.ExecContext(ctx, n+1)
		return errors.Join(first, second)
	}
	prepared := must(d.db.PrepareContext(context.Background(), insert))
	defer prepared.Close()
	_, err := prepared.ExecContext(ctx, n)
	return errors.Join(err, prepared.QueryRowContext(ctx, n+1).Scan(new(string)))
}

func (d withSQL) openRows(ctx context.Context) (func(), error) {
	rows, err := d.db.QueryContext(ctx, "SELECT 1")
	return func() { rows.Close() }, err
}

type withPgx struct {
	db interface {
		Begin(context.Context) (pgx.Tx, error)
		Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
		Query(context.Context, string, ...any) (pgx.Rows, error)
		QueryRow(context.Context, string, ...any) pgx.Row
		SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
		CopyFrom(context.Context, pgx.Identifier, []string, pgx.CopyFromSource) (int64, error)
	}
}

func (d withPgx) exec(ctx context.Context, query string) error {
	_, err := d.db.Exec(ctx, query)
	return err
}

func (d withPgx) text(ctx context.Context, query string, argument any) (text string, err error) {
	err = d.db.QueryRow(ctx, query, argument).Scan(&text)
	return text, err
}

func (d withPgx) transaction(ctx context.Context, isReadOnly bool, work func(database) error) error {
	run := func(tx pgx.Tx) error { return work(withPgx{tx}) }
	if isReadOnly {
		return pgx.BeginTxFunc(ctx, d.db.(*pactum.Pool), pgx.TxOptions{AccessMode: pgx.ReadOnly}, run)
	}
	return pgx.BeginFunc(ctx, d.db, run)
}

func (d withPgx) write(ctx context.Context, n int) error {
	rows, _ := d.db.Query(ctx, insert, n)
	_, err := pgx.CollectRows(rows, pgx.RowTo[string])
	return err
}

func (d withPgx) writeOtherwise(ctx context.Context, n int) error {
	var batch pgx.Batch
	batch.Queue(insert, n)
	_, err := d.db.CopyFrom(ctx, pgx.Identifier{"notes"}, []string{"n"}, pgx.CopyFromRows([][]any{{n + 1}}))
	return errors.Join(err, d.db.SendBatch(ctx, &batch).Close())
}

func (d withPgx) openRows(ctx context.Context) (func(), error) {
	rows, err := d.db.Query(ctx, "SELECT 1")
	return rows.Close, err
}
