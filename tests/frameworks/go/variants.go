package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
)

const insert = "INSERT INTO notes (n) VALUES ($1) RETURNING id::text"

// database is a pool or a transaction of one variant.
type database interface {
	exec(ctx context.Context, query string) error
	text(ctx context.Context, query string, argument any) (string, error)
	transaction(context.Context, func(database) error) error
	write(ctx context.Context, n int) error
	// writeOtherwise inserts n and n+1 with prepared statements, batches or COPY.
	writeOtherwise(ctx context.Context, n int) error
	leaveRowsOpen(context.Context) error
}

func open(variant, name string) (handle, plain database) {
	url := fmt.Sprintf("postgres://me:secret@127.0.0.1:%s/%s?sslmode=verify-full&sslrootcert=%s",
		os.Getenv("GATEWAY_PORT"), name, os.Getenv("CERTIFICATE"))
	if variant == "pgx" {
		pool := must(pgxpool.New(context.Background(), url+"&pool_max_conns=8"))
		return withPgx{client.Pool(pool)}, withPgx{pool}
	}

	pool := must(sql.Open("pgx", url))
	pool.SetMaxOpenConns(8)
	pool.SetMaxIdleConns(8)
	if variant == "sql" {
		return withSQL{client.SQL(pool)}, withSQL{pool}
	}
	return openGorm(client.SQL(pool)), openGorm(pool)
}

type withGorm struct{ db *gorm.DB }

type note struct{ ID, N int }

func openGorm(db *sql.DB) database {
	return withGorm{must(gorm.Open(postgres.New(postgres.Config{Conn: db}), &gorm.Config{Logger: logger.Discard}))}
}

func (d withGorm) exec(ctx context.Context, query string) error {
	return d.db.WithContext(ctx).Exec(query).Error
}

func (d withGorm) text(ctx context.Context, query string, argument any) (text string, err error) {
	err = d.db.WithContext(ctx).Raw(query, argument).Row().Scan(&text)
	return text, err
}

func (d withGorm) transaction(ctx context.Context, work func(database) error) error {
	return d.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return work(withGorm{tx}) })
}

func (d withGorm) write(ctx context.Context, n int) error {
	return d.db.WithContext(ctx).Create(&note{N: n}).Error
}

func (d withGorm) writeOtherwise(ctx context.Context, n int) error {
	prepared := d.db.Session(&gorm.Session{Context: ctx, PrepareStmt: true})
	return prepared.CreateInBatches([]note{{N: n}, {N: n + 1}}, 1).Error
}

func (d withGorm) leaveRowsOpen(ctx context.Context) error {
	_, err := d.db.WithContext(ctx).Raw("SELECT 1").Rows()
	return err
}

type withSQL struct{ db gorm.ConnPool }

func (d withSQL) exec(ctx context.Context, query string) error {
	_, err := d.db.ExecContext(ctx, query)
	return err
}

func (d withSQL) text(ctx context.Context, query string, argument any) (text string, err error) {
	err = d.db.QueryRowContext(ctx, query, argument).Scan(&text)
	return text, err
}

func (d withSQL) transaction(ctx context.Context, work func(database) error) error {
	tx, err := d.db.(*sql.DB).BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := work(withSQL{tx}); err != nil {
		return err
	}
	return tx.Commit()
}

func (d withSQL) write(ctx context.Context, n int) error {
	_, err := d.text(ctx, insert, n)
	return err
}

func (d withSQL) writeOtherwise(ctx context.Context, n int) error {
	// sqlc prepares its statements at the start of the program, outside of any block.
	prepared := must(d.db.PrepareContext(context.Background(), insert))
	defer prepared.Close()
	_, err := prepared.ExecContext(ctx, n)
	return errors.Join(err, prepared.QueryRowContext(ctx, n+1).Scan(new(string)))
}

func (d withSQL) leaveRowsOpen(ctx context.Context) error {
	_, err := d.db.QueryContext(ctx, "SELECT 1")
	return err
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

func (d withPgx) transaction(ctx context.Context, work func(database) error) error {
	return pgx.BeginFunc(ctx, d.db, func(tx pgx.Tx) error { return work(withPgx{tx}) })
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

func (d withPgx) leaveRowsOpen(ctx context.Context) error {
	_, err := d.db.Query(ctx, "SELECT 1")
	return err
}
