// All that GORM needs for `pactum gateway`.

package main

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	"gorm.io/gorm"
)

// Join runs work in a transaction of another database, and prepares it.
type Join func(db *gorm.DB, work func(tx *gorm.DB) error) error

// AtomicEverywhere runs work in a transaction of db. It commits together with all that joins it, or nothing does.
func AtomicEverywhere(db *gorm.DB, work func(tx *gorm.DB, join Join) error) error {
	if isNested(db) {
		return errNested
	}
	return db.Transaction(func(root *gorm.DB) error {
		var g global
		if err := root.Raw("SELECT pactum.begin()").Scan(&g.context).Error; err != nil {
			return err
		}
		g.watch(root)
		if err := g.run(root, work); err != nil || len(g.branches) == 0 {
			return err
		}
		return root.Exec("SELECT pactum.include(?)", strings.Join(g.branches, ",")).Error
	})
}

// JoinEverywhere does the same in a called service. It takes the header pactum-context, and returns pactum-enlisted.
func JoinEverywhere(context string, db *gorm.DB, work func(tx *gorm.DB, join Join) error) (string, error) {
	if isNested(db) {
		return "", errNested
	}
	g := global{context: context}
	if err := g.join(db, func(tx *gorm.DB) error { return g.run(tx, work) }); err != nil {
		return "", err
	}
	return strings.Join(g.branches, ","), nil
}

// Context returns the header pactum-context for a request. tx must come from the helper.
func Context(tx *gorm.DB) string { return tx.Statement.ConnPool.(*watched).context }

// Include accepts the work of a service. It takes the header pactum-enlisted of the response.
func Include(tx *gorm.DB, enlisted string) error {
	return tx.Statement.ConnPool.(*watched).include(enlisted)
}

var (
	errNested    = errors.New("a global transaction cannot start inside another transaction")
	errNotJoined = errors.New("a service has not joined")
	errLeftOver  = errors.New("a savepoint or a failed join cannot undo work in another database or service")
)

// A db does not know of a transaction around the call. Only the stack shows it.
func isNested(db *gorm.DB) bool {
	_, isTx := db.Statement.ConnPool.(gorm.TxCommitter)
	return isTx || bytes.Contains(debug.Stack(), []byte("gorm.(*DB).Transaction("))
}

type global struct {
	sync.Mutex
	context  string
	branches []string
	steps    []step
}

// A step is a savepoint or a write.
type step struct {
	tx         *watched
	savepoint  string
	isLeftOver bool
}

func (g *global) run(tx *gorm.DB, work func(*gorm.DB, Join) error) error {
	switch err := work(tx, g.join); {
	case err != nil:
		return err
	case slices.Contains(g.branches, ""):
		return errNotJoined
	case slices.ContainsFunc(g.steps, func(s step) bool { return s.isLeftOver }):
		return errLeftOver
	}
	return nil
}

func (g *global) join(db *gorm.DB, work func(*gorm.DB) error) error {
	if _, isTx := db.Statement.ConnPool.(gorm.TxCommitter); isTx {
		return errNested
	}
	var branch string
	err := db.Transaction(func(tx *gorm.DB) error {
		if err := tx.Raw("SELECT pactum.join(?)", g.context).Scan(&branch).Error; err != nil {
			return err
		}
		g.watch(tx)
		return work(tx)
	})
	if err != nil {
		return err
	}
	return g.include(branch)
}

func (g *global) include(enlisted string) error {
	g.Lock()
	defer g.Unlock()
	g.branches, g.steps = append(g.branches, enlisted), append(g.steps, step{})
	if enlisted == "" {
		return errNotJoined
	}
	return nil
}

// watched is a transaction that records its steps. Its start counts as a savepoint.
type watched struct {
	gorm.Tx
	*global
}

func (g *global) watch(tx *gorm.DB) {
	w := &watched{tx.Statement.ConnPool.(gorm.Tx), g}
	w.track("SAVEPOINT (start)")
	tx.Statement.ConnPool = w
}

// track records a statement. A rollback removes the writes of its own database, and marks those of the others.
func (w *watched) track(query string) string {
	w.Lock()
	defer w.Unlock()
	if name, ok := strings.CutPrefix(query, "SAVEPOINT "); ok {
		w.steps = append(w.steps, step{tx: w, savepoint: name})
	} else if name, ok := strings.CutPrefix(query, "ROLLBACK TO SAVEPOINT "); ok {
		for i := len(w.steps) - 1; i >= 0 && w.steps[i] != (step{tx: w, savepoint: name}); i-- {
			if w.steps[i].tx == w {
				w.steps = slices.Delete(w.steps, i, i+1)
			} else {
				w.steps[i].isLeftOver = w.steps[i].savepoint == ""
			}
		}
	} else { // A SELECT can write too.
		w.steps = append(w.steps, step{tx: w})
	}
	return query
}

func (w *watched) Rollback() error {
	w.track("ROLLBACK TO SAVEPOINT (start)")
	return w.Tx.Rollback()
}

func (w *watched) ExecContext(ctx context.Context, query string, values ...any) (sql.Result, error) {
	return w.Tx.ExecContext(ctx, w.track(query), values...)
}

func (w *watched) QueryContext(ctx context.Context, query string, values ...any) (*sql.Rows, error) {
	return w.Tx.QueryContext(ctx, w.track(query), values...)
}

func (w *watched) QueryRowContext(ctx context.Context, query string, values ...any) *sql.Row {
	return w.Tx.QueryRowContext(ctx, w.track(query), values...)
}

func (w *watched) StmtContext(ctx context.Context, statement *sql.Stmt) *sql.Stmt {
	w.track("EXECUTE")
	return w.Tx.StmtContext(ctx, statement)
}
