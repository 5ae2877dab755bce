package pactum

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

// SQL wraps a pool that connects to the gateway. Statements on the returned handle run in the transaction of their
// context. The handle has no connections of its own, so read statistics on the pool. The limits that you set on the
// handle apply to the pool, and closing the handle closes the pool.
func (c *Client) SQL(pool *sql.DB) *sql.DB {
	if slices.Contains(c.handles, any(pool)) {
		return pool
	}
	connector := &sqlConnector{sqlPool: sqlPool{pool}}
	handle := sql.OpenDB(connector)
	connector.handle = handle
	c.pools, c.handles = append(c.pools, sqlPool{pool}), append(c.handles, handle)
	return handle
}

// sqlConnector is the driver.Connector behind the handle that Client.SQL returns.
type sqlConnector struct {
	sqlPool
	handle *sql.DB
}

// Connect moves the limits from the handle to the pool. The handle would count statements, so those that wait for a
// lock could keep the holder of that lock from sending its next statement.
func (c *sqlConnector) Connect(context.Context) (driver.Conn, error) {
	moveLimit(c.handle, "maxOpen", (*sql.DB).SetMaxOpenConns, c.DB)
	moveLimit(c.handle, "maxIdleCount", (*sql.DB).SetMaxIdleConns, c.DB)
	moveLimit(c.handle, "maxLifetime", (*sql.DB).SetConnMaxLifetime, c.DB)
	moveLimit(c.handle, "maxIdleTime", (*sql.DB).SetConnMaxIdleTime, c.DB)
	return &sqlRouter{pool: c.sqlPool}, nil
}

// moveLimit reads a private field, because database/sql does not tell most of its limits.
func moveLimit[T int | time.Duration](handle *sql.DB, field string, set func(*sql.DB, T), pool *sql.DB) {
	mu, stored := privateField[sync.Mutex](handle, "mu"), privateField[T](handle, field)
	mu.Lock()
	defer mu.Unlock()
	if *stored != 0 {
		set(pool, *stored)
		*stored = 0
	}
}

func (c *sqlConnector) Close() error {
	kinds.Delete(c.DB)
	return c.DB.Close()
}

// sqlPool wraps the application's *sql.DB.
type sqlPool struct{ *sql.DB }

func (p sqlPool) size() int { return p.Stats().OpenConnections }
func (p sqlPool) close()    { p.Close() }

func (p sqlPool) isFull() bool {
	stats := p.Stats()
	return stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections
}

// newSpare reads a private field, because database/sql has no other way to open one more connection of a full pool.
func (p sqlPool) newSpare() pool {
	// The struct hides the connector's Close, which only the application's pool may call.
	spare := sql.OpenDB(struct{ driver.Connector }{*privateField[driver.Connector](p.DB, "connector")})
	spare.SetMaxIdleConns(math.MaxInt)
	return sqlPool{spare}
}

func (p sqlPool) acquire(ctx context.Context) (connection, error) {
	conn, err := p.Conn(ctx)
	return &sqlConnection{conn: conn, pool: p.DB}, err
}

type sqlConnection struct {
	conn *sql.Conn
	pool *sql.DB
	// isMySQL is set by learnKind, for a pool that should lead to a gateway.
	isMySQL bool
	// inUse keeps discard from closing the connection just as another goroutine starts a statement.
	inUse sync.Mutex
	// sessions counts the Conns that have not undone what they did to its session.
	sessions atomic.Int32
	// testTx is the transaction in tests without a gateway. Mocks and fixtures recognise only the driver's own.
	testTx *sql.Tx
}

func (c *sqlConnection) begin(ctx context.Context, mode sql.TxOptions, isAtGateway bool) (err error) {
	if !isAtGateway {
		c.testTx, err = c.conn.BeginTx(context.WithoutCancel(ctx), &mode)
		return err
	}
	if err := c.learnKind(ctx); err != nil {
		return err
	}
	if c.isMySQL {
		return c.setMode(ctx, mode)
	}
	return c.exec(ctx, beginStatement(mode))
}

func (c *sqlConnection) commit(ctx context.Context) error {
	if c.testTx != nil {
		return c.testTx.Commit()
	}
	if c.isMySQL {
		return c.exec(ctx, "SELECT pactum.commit()")
	}
	return c.exec(ctx, "COMMIT")
}

func (c *sqlConnection) rollBack(ctx context.Context) error {
	if c.testTx != nil {
		return c.testTx.Rollback()
	}
	if c.isMySQL {
		return c.exec(ctx, "SELECT pactum.roll_back()")
	}
	return c.exec(ctx, "ROLLBACK")
}

func (c *sqlConnection) exec(ctx context.Context, query string) error {
	_, err := c.conn.ExecContext(ctx, query)
	return c.withState(err)
}

func (c *sqlConnection) text(ctx context.Context, query string, args ...any) (_ string, err error) {
	if args != nil && c.testTx == nil {
		if err = c.learnKind(ctx); err == nil && c.isMySQL {
			query, err = asText(query, args)
			args = nil
		}
	}
	var text sql.NullString
	if err == nil {
		err = c.withState(c.conn.QueryRowContext(ctx, query, args...).Scan(&text))
	}
	return text.String, err
}

func (c *sqlConnection) withPgx(use func(*pgx.Conn)) {
	c.conn.Raw(func(raw any) error {
		if adapter, ok := raw.(interface{ Conn() *pgx.Conn }); ok {
			use(adapter.Conn())
		}
		return nil
	})
}

func (c *sqlConnection) status() byte {
	status := byte(statusIdle)
	c.conn.Raw(func(raw any) error {
		status = statusUnknown
		if adapter, ok := raw.(interface{ Conn() *pgx.Conn }); ok {
			status = pgxStatus(adapter.Conn())
		} else if c.isMySQL {
			status = statusOpen
		}
		return nil
	})
	return status
}

func (c *sqlConnection) release() {
	if c.sessions.Load() > 0 && c.testTx == nil {
		c.discard()
	}
	c.conn.Close()
}

func (c *sqlConnection) discard() {
	c.inUse.Lock()
	defer c.inUse.Unlock()
	if c.testTx != nil {
		c.testTx.Rollback()
	}
	c.conn.Raw(func(any) error { return driver.ErrBadConn })
}
