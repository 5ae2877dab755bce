// This file is part of the driver for Go, a small web service that runs the steps (JSON instructions) that a test sends
// it. It has the steps for mistakes that are specific to Go: wrong contexts, goroutines, panics and unclosed rows.

package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"pactum.invalid/pactum"
)

var (
	jobs        = make(chan func())
	startWorker = sync.OnceFunc(func() {
		go func() {
			for job := range jobs {
				job()
			}
		}()
	})
)

// goStep runs the steps that only test_go.py uses.
func (p program) goStep(ctx context.Context, s step) (err error) {
	switch s.Op {
	case "begin":
		return p.begin(ctx, s)
	case "keep_context":
		p.kept = context.WithoutCancel(ctx)
	case "with_context":
		contexts := map[string]context.Context{
			"background": context.Background(),
			"outer":      p.outer,
			"kept":       p.kept,
			"outside":    pactum.Outside(ctx),
		}
		return p.run(contexts[s.Text], s.Steps)
	case "cancellable":
		ctx, p.cancel = context.WithCancel(ctx)
		defer p.cancel()
		return p.run(ctx, s.Steps)
	case "cancel":
		p.cancel()
	case "on_worker":
		// Like a pool of goroutines, this starts its worker at the first use, which may be in a block.
		startWorker()
		done := make(chan error)
		jobs <- func() { done <- p.run(ctx, s.Steps) }
		return <-done
	case "spawn":
		go p.run(context.WithoutCancel(ctx), s.Steps)
	case "panic":
		panic("panicked")
	case "recover":
		defer func() { p.note(fmt.Sprint(recover())) }()
		return p.run(ctx, s.Steps)
	case "leave_rows_open":
		_, err := p.databases[s.DB].openRows(ctx)
		return err
	case "while_reading":
		closeRows, err := p.databases[s.DB].openRows(ctx)
		if err != nil {
			return err
		}
		defer closeRows()
		return p.run(ctx, s.Steps)
	case "write_otherwise":
		return p.databases[s.DB].writeOtherwise(ctx, s.N)
	case "raw_connection":
		return pgx.BeginFunc(ctx, p.databases[s.DB].(withPgx).db, func(tx pgx.Tx) error {
			must(tx.Conn().Exec(ctx, insert, s.N))
			objects := tx.LargeObjects()
			must(0, objects.Unlink(ctx, must(objects.Create(ctx, 0))))
			return p.run(ctx, s.Steps)
		})
	case "batch":
		var batch pgx.Batch
		for query := range strings.SplitSeq(s.Text, ";") {
			batch.Queue(query)
		}
		return p.databases[s.DB].(withPgx).db.SendBatch(ctx, &batch).Close()
	case "result_sets":
		return p.resultSets(ctx, p.databases[s.DB], s.Text)
	case "array":
		var numbers []int
		err = sqlOf(p.databases[s.DB]).QueryRowContext(ctx, "SELECT 'a', ARRAY[1, 2]").Scan(new(string), &numbers)
		p.note(fmt.Sprint(numbers))
		return err
	case "lifetime":
		sqlOf(p.databases[s.DB]).SetConnMaxLifetime(time.Duration(s.N) * time.Millisecond)
	case "conflict_of_bun":
		return bunError{'C': "40001"}
	default:
		return fmt.Errorf("unknown step %q", s.Op)
	}
	return nil
}

// resultSets notes the first value of each result set.
func (p program) resultSets(ctx context.Context, db database, query string) error {
	// A plain transaction of database/sql is no *sql.DB.
	own, isSQL := db.(withSQL)
	if !isSQL {
		own.db = sqlOf(db)
	}
	rows, err := own.db.QueryContext(ctx, query)
	if err != nil {
		return err
	}
	defer rows.Close()
	for hasMore := true; hasMore; hasMore = rows.NextResultSet() {
		for rows.Next() {
			var text string
			must(0, rows.Scan(&text))
			p.note(text)
		}
	}
	return rows.Err()
}

// bunError reports its fields as the errors of Bun's pgdriver do.
type bunError map[byte]string

func (e bunError) Error() string          { return e['C'] }
func (e bunError) Field(kind byte) string { return e[kind] }
