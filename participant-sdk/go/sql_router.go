package pactum

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
)

// sqlRouter is the driver.Conn behind the *sql.DB that Client.SQL returns. Inside Run or Join, it sends each
// statement to the transaction's connection to this database, and otherwise to the application's pool. Routing in the
// driver lets the application use a real *sql.DB, as libraries expect, and keeps an sql.Stmt or sql.Tx from bypassing
// the transaction.
type sqlRouter struct {
	binding
	pool     sqlPool
	borrowed *sql.Conn
	localTx  *sql.Tx
	session  *session
}

type sqlTarget interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}

// IsValid always returns false, so that database/sql closes the router after each use. Closing gives a borrowed
// connection back to the pool.
func (r *sqlRouter) IsValid() bool { return false }

// CheckNamedValue leaves the conversion of arguments to the real driver.
func (r *sqlRouter) CheckNamedValue(*driver.NamedValue) error { return nil }

func (r *sqlRouter) Begin() (driver.Tx, error) { return nil, ErrNoBlock }

func (r *sqlRouter) Ping(ctx context.Context) error {
	return r.borrow(ctx, func() error { return r.borrowed.PingContext(ctx) })
}

func (r *sqlRouter) Close() error {
	r.session.close()
	if r.borrowed == nil {
		return nil
	}
	return r.borrowed.Close()
}

// borrow runs use on a connection of the pool, for work outside of Run and Join. The router keeps that connection
// until it is closed, so that all statements of an sql.Conn run in the same session.
func (r *sqlRouter) borrow(ctx context.Context, use func() error) (err error) {
	if r.borrowed != nil {
		return use()
	}
	for range r.pool.size() + 1 {
		if r.borrowed, err = r.pool.Conn(ctx); err != nil {
			break
		}
		if err = use(); !errors.Is(err, driver.ErrBadConn) {
			break
		}
		r.borrowed.Close()
	}
	return err
}

func (r *sqlRouter) send(
	ctx context.Context, query string, use func(context.Context, sqlTarget) error,
) (*statement, error) {
	b, err := r.route(ctx)
	switch {
	case err != nil:
		return nil, err
	case r.hasLeftSession(b):
		return nil, errLostSession
	case r.plain != nil:
		return nil, use(ctx, r.localTx)
	case b == nil:
		return nil, r.borrow(ctx, func() error { return use(ctx, r.borrowed) })
	case r.borrowed != nil:
		return nil, b.transaction.lockAndFail(errForeignConn)
	}

	// The settings of a Tx are those of its block.
	var on *session
	if r.block == nil {
		if r.session == nil && leavesSomethingInSession(query) {
			r.session = b.newSession("c")
		}
		on = r.session
	}
	s, err := b.start(ctx, r.pool, query, on)
	if err != nil {
		return nil, err
	}
	c := s.branch.conn.(*sqlConnection)
	if on != nil && on.conn == nil {
		on.conn = c
		c.sessions.Add(1)
	}
	c.inUse.Lock()
	defer c.inUse.Unlock()
	return s, use(s.ctx, c.conn)
}

// hasLeftSession reports whether a statement of this block would miss what the Conn has done to its session.
func (r *sqlRouter) hasLeftSession(b *block) bool {
	return r.session != nil && (b == nil || b.transaction != r.session.block.transaction)
}

func (r *sqlRouter) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	var result sql.Result
	s, err := r.send(ctx, query, func(ctx context.Context, target sqlTarget) (err error) {
		result, err = target.ExecContext(ctx, query, arguments(args)...)
		return err
	})
	return result, s.afterExec(query, err)
}

func (r *sqlRouter) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	rows := new(sqlRows)
	s, err := r.send(ctx, query, func(ctx context.Context, target sqlTarget) (err error) {
		if rows.rows, err = target.QueryContext(ctx, query, arguments(args)...); err == nil {
			rows.types, err = rows.rows.ColumnTypes()
		}
		return err
	})
	if err != nil {
		return nil, s.end(err)
	}
	rows.statement = s.opened()
	return rows, nil
}

func arguments(values []driver.NamedValue) []any {
	args := make([]any, len(values))
	for i, value := range values {
		args[i] = sql.Named(value.Name, value.Value)
	}
	return args
}

func (r *sqlRouter) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	mode := sql.TxOptions{Isolation: sql.IsolationLevel(options.Isolation), ReadOnly: options.ReadOnly}
	b, err := r.route(ctx)
	switch {
	case err != nil:
		return nil, err
	case r.hasLeftSession(b):
		return nil, errLostSession
	case b == nil:
		err = r.borrow(ctx, func() (err error) {
			r.localTx, err = r.borrowed.BeginTx(ctx, &mode)
			return err
		})
		if err == nil {
			r.plain = &plainTx{transactionOfGoroutine(), (&sqlConnection{conn: r.borrowed}).exec}
		}
	default:
		r.block, err = b.nest(mode, false, r.session)
	}
	return r, err
}

func (r *sqlRouter) Commit() error {
	defer r.unbind()
	if r.plain != nil {
		return r.localTx.Commit()
	}
	return r.block.end(nil)
}

func (r *sqlRouter) Rollback() error {
	defer r.unbind()
	if r.plain != nil {
		return r.localTx.Rollback()
	}
	return r.block.cancel()
}

func (r *sqlRouter) unbind() { r.binding = binding{} }
