package pactum

import (
	"context"
	"database/sql"
	"net/url"

	"github.com/jackc/pgx/v5"
)

// A transaction in one database needs no coordinator. So it begins as a local one, and calls pactum.enter only when it
// uses another database or a service. docs/reference/clients.md explains that, under "Blocks in one database".

// localCommit commits a local transaction. The comment takes the place of pactum.finish.
const localCommit = "COMMIT /* pactum.finish */"

// mayBeLocal reports whether the branch that is opened next can begin as a local transaction.
func (t *transaction) mayBeLocal() bool {
	return !t.isJoined && !t.needsReceipt && len(t.branches) == 0
}

// beginLocal returns the transaction's context. The call must be a simple query, which only pgx can be told to send.
func beginLocal(ctx context.Context, conn *pgx.Conn, mode sql.TxOptions, options string) (string, error) {
	if mode != (sql.TxOptions{}) {
		if _, err := conn.Exec(ctx, beginStatement(mode)); err != nil {
			return "", err
		}
	}
	// The encoding of a URL's query leaves no quote or backslash.
	results, err := conn.PgConn().Exec(ctx, "SELECT pactum.begin_local('"+options+"')").ReadAll()
	if err != nil {
		return "", err
	}
	if len(results) != 1 || len(results[0].Rows) != 1 {
		return "", ErrInvalidContext
	}
	return string(results[0].Rows[0][0]), nil
}

// share gets a local transaction ready to pass its context on. If the root's connection cannot call pactum.enter now, as
// while it has open rows, others join the context of pactum.begin_local, and the root follows as soon as it can.
func (t *transaction) share(ctx context.Context) error {
	if t.local == nil {
		return nil
	}
	// The gateway would miss a deadlock in which a local transaction waits for a lock, and holds one elsewhere.
	if running := t.local.running; running != nil {
		select {
		case <-running.answered:
		case <-ctx.Done():
			return t.fail(ctx.Err())
		}
	}
	err := t.enterLate(ctx)
	t.isShared = true
	return err
}

// enterLate makes a local transaction a branch, if its connection is free and has not failed.
func (t *transaction) enterLate(ctx context.Context) error {
	root := t.local
	if root == nil || root.running != nil || root.conn.status() == statusFailed {
		return nil
	}
	options := url.Values{}
	if t.isShared {
		options.Set("context", t.contextText())
	}
	ctx, cancel := t.bounded(ctx)
	defer cancel()

	t.local = nil
	text, err := root.conn.text(ctx, "SELECT pactum.enter($1)", options.Encode())
	if err == nil {
		err = t.adopt(text)
	}
	if err != nil {
		return t.fail(err)
	}
	return nil
}

// followShared makes the root a branch if others may have joined it. After an error the transaction has failed.
func (t *transaction) followShared() error {
	if !t.isShared {
		return nil
	}
	return t.enterLate(context.WithoutCancel(t.ctx))
}
