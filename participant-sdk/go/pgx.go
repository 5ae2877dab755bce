package pactum

import (
	"cmp"
	"context"
	"database/sql"
	"math"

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

// BeginTx is like Begin, with options. Inside Run or Join, the Tx is only a savepoint, so BeginTx refuses options
// that a savepoint cannot provide, such as a stricter isolation level.
func (p *Pool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	return p.begin(ctx, options, func(ctx context.Context) (pgx.Tx, error) { return p.pool.BeginTx(ctx, options) })
}

// Acquire takes a connection from the pool. Inside a block it is refused, because the connection would commit alone.
func (p *Pool) Acquire(ctx context.Context) (*pgxpool.Conn, error) {
	if b, err := p.route(ctx); b != nil || err != nil {
		return nil, cmp.Or(err, errAcquire)
	}
	return p.pool.Acquire(ctx)
}

// AcquireFunc runs a function with a connection from [Pool.Acquire].
func (p *Pool) AcquireFunc(ctx context.Context, use func(*pgxpool.Conn) error) error {
	conn, err := p.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	return use(conn)
}

// Ping checks a connection of the pool.
func (p *Pool) Ping(ctx context.Context) error { return p.pool.Ping(ctx) }

// Stat returns the pool's statistics.
func (p *Pool) Stat() *pgxpool.Stat { return p.pool.Stat() }

// Config returns a copy of the pool's configuration.
func (p *Pool) Config() *pgxpool.Config { return p.pool.Config() }

// Reset closes the pool's connections, and leaves the pool open.
func (p *Pool) Reset() { p.pool.Reset() }

// Close closes the pool.
func (p *Pool) Close() { p.pool.Close() }

type pgxPool struct{ *pgxpool.Pool }

func (p pgxPool) size() int { return int(p.Stat().TotalConns()) }
func (p pgxPool) close()    { p.Close() }

func (p pgxPool) isFull() bool {
	stat := p.Stat()
	return stat.AcquiredConns()+stat.ConstructingConns() >= stat.MaxConns()
}

func (p pgxPool) newSpare() pool {
	config := p.Config()
	config.MaxConns, config.MinConns, config.MinIdleConns = math.MaxInt32, 0, 0
	// The only possible error is a size below 1.
	spare, _ := pgxpool.NewWithConfig(context.Background(), config)
	return pgxPool{spare}
}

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

func (c pgxConnection) begin(ctx context.Context, mode sql.TxOptions, _ bool) error {
	return c.exec(ctx, beginStatement(mode))
}

func (c pgxConnection) commit(ctx context.Context) error   { return c.exec(ctx, "COMMIT") }
func (c pgxConnection) rollBack(ctx context.Context) error { return c.exec(ctx, "ROLLBACK") }

func (c pgxConnection) exec(ctx context.Context, query string) error {
	_, err := c.conn.Exec(ctx, query)
	return err
}

func (c pgxConnection) text(ctx context.Context, query string, args ...any) (string, error) {
	var text sql.NullString
	err := c.conn.QueryRow(ctx, query, args...).Scan(&text)
	return text.String, err
}

func (c pgxConnection) withPgx(use func(*pgx.Conn)) { use(c.conn) }
func (c pgxConnection) status() byte                { return pgxStatus(c.conn) }
func (c pgxConnection) release()                    { c.pooled.Release() }

// discard closes the socket directly. Another goroutine may still use the pgx.Conn, whose own methods are not safe for
// concurrent use.
func (c pgxConnection) discard() { c.pooled.Hijack().PgConn().Conn().Close() }

func pgxStatus(conn *pgx.Conn) byte {
	if conn.IsClosed() {
		return statusIdle
	}
	return conn.PgConn().TxStatus()
}
