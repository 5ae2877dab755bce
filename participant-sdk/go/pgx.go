package pactum

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Pool wraps a pgxpool.Pool, and runs each statement in the transaction of the statement's context. It has the methods
// that sqlc's DBTX and pgx.BeginFunc need.
type Pool struct{ pgxRouter }

// Pool wraps a pool that connects to the gateway. Statements on the returned handle run in the transaction of their
// context.
func (c *Client) Pool(pool *pgxpool.Pool) *Pool {
	handle := &Pool{pgxRouter{pool: pgxPool{pool}, outside: pool}}
	c.pools, c.handles = append(c.pools, handle.pool), append(c.handles, handle)
	return handle
}

// BeginTx is like Begin, with options. Inside Atomic or Join, the Tx is only a savepoint, so BeginTx refuses options
// that a savepoint cannot provide, such as a stricter isolation level.
func (p *Pool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	return p.begin(ctx, options, func(ctx context.Context) (pgx.Tx, error) { return p.pool.BeginTx(ctx, options) })
}

type pgxPool struct{ *pgxpool.Pool }

func (p pgxPool) size() int { return int(p.Stat().TotalConns()) }

func (p pgxPool) acquire(ctx context.Context) (connection, error) {
	pooled, err := p.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	return pgxConnection{pooled, pooled.Conn()}, nil
}

type pgxConnection struct {
	pooled *pgxpool.Conn
	conn   *pgx.Conn
}

func (c pgxConnection) exec(ctx context.Context, query string) error {
	_, err := c.conn.Exec(ctx, query)
	return err
}

func (c pgxConnection) text(ctx context.Context, query string, args ...any) (string, error) {
	var text sql.NullString
	err := c.conn.QueryRow(ctx, query, args...).Scan(&text)
	return text.String, err
}

func (c pgxConnection) status() byte { return pgxStatus(c.conn) }
func (c pgxConnection) release()     { c.pooled.Release() }

// discard closes the socket directly. Another goroutine may still use the pgx.Conn, whose own methods are not safe for
// concurrent use.
func (c pgxConnection) discard() { c.pooled.Hijack().PgConn().Conn().Close() }

func pgxStatus(conn *pgx.Conn) byte {
	if conn.IsClosed() {
		return statusIdle
	}
	return conn.PgConn().TxStatus()
}
