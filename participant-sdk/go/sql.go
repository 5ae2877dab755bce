package pactum

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync"

	"github.com/jackc/pgx/v5"
)

// SQL wraps a pool that connects to the gateway. Statements on the returned handle run in the transaction of their
// context. The handle has no connections of its own, so set limits and read statistics on the pool. Closing the handle
// closes the pool.
func (c *Client) SQL(pool *sql.DB) *sql.DB {
	handle := sql.OpenDB(sqlPool{pool})
	c.pools, c.handles = append(c.pools, sqlPool{pool}), append(c.handles, handle)
	return handle
}

// sqlPool wraps the application's *sql.DB. It is also the driver.Connector behind the second *sql.DB, which Client.SQL
// returns for that pool.
type sqlPool struct{ *sql.DB }

func (p sqlPool) Connect(context.Context) (driver.Conn, error) { return &sqlRouter{pool: p}, nil }
func (p sqlPool) size() int                                    { return p.Stats().OpenConnections }

func (p sqlPool) acquire(ctx context.Context) (connection, error) {
	conn, err := p.Conn(ctx)
	return &sqlConnection{conn: conn}, err
}

type sqlConnection struct {
	conn *sql.Conn
	// inUse keeps discard from closing the connection just as another goroutine starts a statement.
	inUse sync.Mutex
}

func (c *sqlConnection) exec(ctx context.Context, query string) error {
	_, err := c.conn.ExecContext(ctx, query)
	return err
}

func (c *sqlConnection) text(ctx context.Context, query string, args ...any) (string, error) {
	var text sql.NullString
	err := c.conn.QueryRowContext(ctx, query, args...).Scan(&text)
	return text.String, err
}

func (c *sqlConnection) status() byte {
	status := byte(statusIdle)
	c.conn.Raw(func(raw any) error {
		status = statusUnknown
		if adapter, ok := raw.(interface{ Conn() *pgx.Conn }); ok {
			status = pgxStatus(adapter.Conn())
		}
		return nil
	})
	return status
}

func (c *sqlConnection) release() { c.conn.Close() }

func (c *sqlConnection) discard() {
	c.inUse.Lock()
	defer c.inUse.Unlock()
	c.conn.Raw(func(any) error { return driver.ErrBadConn })
}
