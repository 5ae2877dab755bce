package pactum

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"reflect"
	"time"

	"github.com/jackc/pgx/v5"
)

// cleanupTimeout is the time limit for steps that must run even after the application's context was cancelled, such as
// a rollback.
const cleanupTimeout = 10 * time.Second

// The transaction states of PostgreSQL's protocol. A closed connection counts as idle.
const (
	statusUnknown = 0
	statusIdle    = 'I'
	statusOpen    = 'T'
	statusFailed  = 'E'
)

// pool wraps one of the application's pools. Two values that wrap the same pool compare equal with ==.
type pool interface {
	acquire(context.Context) (connection, error)
	size() int
	// isFull reports whether one more caller would have to wait until another gives its connection back.
	isFull() bool
	// newSpare returns a pool with the same connections, but without a limit.
	newSpare() pool
	close()
}

type connection interface {
	begin(ctx context.Context, mode sql.TxOptions, isAtGateway bool) error
	commit(context.Context) error
	rollBack(context.Context) error
	exec(ctx context.Context, query string) error
	// text returns the query's only value, with "" for NULL.
	text(ctx context.Context, query string, args ...any) (string, error)
	// withPgx runs use with the driver's connection, if that driver is pgx.
	withPgx(use func(*pgx.Conn))
	status() byte
	release()
	// discard closes the connection instead of returning it to the pool, because a cancelled statement may still be
	// using it.
	discard()
}

// connect takes a connection from the pool, runs start on it, and returns the connection if start succeeds. If the
// connection turns out to be closed, connect tries another one.
func connect(ctx context.Context, p pool, start func(connection) error) (connection, error) {
	for tries := p.size() + 2; ; tries-- {
		conn, err := p.acquire(ctx)
		if isInterruptedLogin(err) && tries > 0 && ctx.Err() == nil {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("no connection from the pool: %w", err)
		}
		if err = start(conn); err == nil {
			return conn, nil
		}

		rollBackAndRelease(ctx, conn)
		if !isDisconnect(err) || tries == 0 || ctx.Err() != nil {
			return nil, err
		}
	}
}

// isInterruptedLogin reports whether a new connection may have reached a gateway that stops. A timeout does not count,
// because another attempt would multiply the wait that the application has chosen.
func isInterruptedLogin(err error) bool {
	var network net.Error
	return (isDisconnect(err) || hasState(err, "57P03")) && !(errors.As(err, &network) && network.Timeout())
}

func beginStatement(mode sql.TxOptions) string {
	statement := "BEGIN"
	if mode.Isolation != sql.LevelDefault {
		statement += " ISOLATION LEVEL " + mode.Isolation.String()
	}
	if mode.ReadOnly {
		statement += " READ ONLY"
	}
	return statement
}

func rollBackAndRelease(ctx context.Context, conn connection) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()

	if conn.rollBack(ctx) == nil {
		conn.release()
	} else {
		conn.discard()
	}
}

// privateField returns a pointer to a field of another package's struct. It panics if that package has changed it.
func privateField[T any](owner any, name string) *T {
	field := reflect.ValueOf(owner).Elem().FieldByName(name)
	if !field.IsValid() || field.Type() != reflect.TypeFor[T]() {
		panic(fmt.Sprintf("pactum: this module does not support this version of %T, which lacks %s", owner, name))
	}
	return (*T)(field.Addr().UnsafePointer())
}
