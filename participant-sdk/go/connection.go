package pactum

import (
	"context"
	"fmt"
	"time"
)

// cleanupTimeout limits the steps that must go on after the application's context has ended.
const cleanupTimeout = 10 * time.Second

// The transaction states of PostgreSQL's protocol. A closed connection counts as idle.
const (
	statusUnknown = 0
	statusIdle    = 'I'
	statusFailed  = 'E'
)

// pool is one of the application's pools. Two values for the same pool are equal.
type pool interface {
	acquire(context.Context) (connection, error)
	size() int
}

type connection interface {
	exec(ctx context.Context, query string) error
	// text returns the query's only value, with "" for NULL.
	text(ctx context.Context, query string, args ...any) (string, error)
	status() byte
	release()
	// discard closes the connection, which a cancelled statement may still be using.
	discard()
}

// connect returns a connection on which start has succeeded. It skips connections that turn out to be closed.
func connect(ctx context.Context, p pool, start func(connection) error) (connection, error) {
	for spare := p.size() + 1; ; spare-- {
		conn, err := p.acquire(ctx)
		if err != nil {
			return nil, fmt.Errorf("no connection from the pool: %w", err)
		}
		if err = start(conn); err == nil {
			return conn, nil
		}

		rollBackAndRelease(ctx, conn)
		if !isDisconnect(err) || spare == 0 || ctx.Err() != nil {
			return nil, err
		}
	}
}

func rollBackAndRelease(ctx context.Context, conn connection) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()

	if conn.exec(ctx, "ROLLBACK") == nil {
		conn.release()
	} else {
		conn.discard()
	}
}
