package pactum

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
)

var (
	isWithoutGateway atomic.Bool
	directPools      sync.Map // The pools that are known to lead to PostgreSQL itself.
)

// WithoutGateway lets pools lead to PostgreSQL or MySQL itself, to SQLite or to a mock. Such databases commit one after the
// other, so call it only in tests, for example in TestMain. Transactions at a gateway stay atomic.
func WithoutGateway() { isWithoutGateway.Store(true) }

// expectsGateway reports whether the connection must take part through a gateway. In tests, it asks the server.
func (t *transaction) expectsGateway(ctx context.Context, p pool, conn connection) (bool, error) {
	if _, isDirect := directPools.Load(p); isDirect || !t.mayBypass {
		return !t.mayBypass, nil
	}
	answer, err := conn.text(ctx, "SELECT pactum.catch_up('')")
	if hasState(err, "3F", "42") {
		directPools.Store(p, true)
	} else if hasState(err, "") {
		return false, err
	}
	// After an error without a SQLSTATE, either this is not PostgreSQL, or the connection is closed and BEGIN fails.
	return answer == "ok", nil
}

// hasFailedAlone reports whether a branch without a gateway has failed. Its COMMIT would roll back without an error.
func (br *branch) hasFailedAlone(ctx context.Context) bool {
	return !br.isAtGateway && (br.conn.status() == statusFailed || br.hadError && br.conn.exec(ctx, "SELECT 1") != nil)
}

// fixture is a Tx that a test has begun, and will roll back. A block uses it like a pool with one connection, on which
// a savepoint stands for the transaction.
type fixture struct{ *plainTx }

func (f fixture) acquire(context.Context) (connection, error) { return f, nil }
func (f fixture) size() int                                   { return 1 }
func (f fixture) isFull() bool                                { return false }
func (f fixture) newSpare() pool                              { return f }
func (f fixture) close()                                      {}
func (f fixture) status() byte                                { return statusUnknown }
func (f fixture) withPgx(func(*pgx.Conn))                     {}
func (f fixture) release()                                    {}
func (f fixture) discard()                                    {}

func (f fixture) begin(ctx context.Context, _ sql.TxOptions, _ bool) error {
	return f.send(ctx, "SAVEPOINT pactum")
}

func (f fixture) commit(ctx context.Context) error             { return f.send(ctx, "RELEASE SAVEPOINT pactum") }
func (f fixture) rollBack(ctx context.Context) error           { return f.send(ctx, "ROLLBACK TO pactum") }
func (f fixture) exec(ctx context.Context, query string) error { return f.send(ctx, query) }

func (f fixture) text(context.Context, string, ...any) (string, error) {
	return "", errors.ErrUnsupported
}
