package pactum

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
)

var isWithoutGateway atomic.Bool

// WithoutGateway lets this process commit its databases one after the other, with ordinary commits. Call it only in
// tests, for example in TestMain. The pools may then lead to PostgreSQL itself, to SQLite or to a mock.
func WithoutGateway() { isWithoutGateway.Store(true) }

// fixture is a Tx that a test has begun, and will roll back. A block uses it like a pool with one connection, on which
// a savepoint stands for the transaction.
type fixture struct{ *plainTx }

func (f fixture) acquire(context.Context) (connection, error) { return f, nil }
func (f fixture) size() int                                   { return 1 }
func (f fixture) limit() int                                  { return 1 }
func (f fixture) status() byte                                { return statusUnknown }
func (f fixture) release()                                    {}
func (f fixture) discard()                                    {}

func (f fixture) begin(ctx context.Context, _ sql.IsolationLevel) error {
	return f.send(ctx, "SAVEPOINT pactum")
}

func (f fixture) commit(ctx context.Context) error             { return f.send(ctx, "RELEASE pactum") }
func (f fixture) rollBack(ctx context.Context) error           { return f.send(ctx, "ROLLBACK TO pactum") }
func (f fixture) exec(ctx context.Context, query string) error { return f.send(ctx, query) }

func (f fixture) text(context.Context, string, ...any) (string, error) {
	return "", errors.ErrUnsupported
}
