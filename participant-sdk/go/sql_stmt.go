package pactum

import (
	"context"
	"database/sql"
	"database/sql/driver"
)

// sqlStmt is a prepared statement that stores its SQL text, because each use may go to a different connection. pgx
// prepares and caches the statement on that connection.
type sqlStmt struct {
	router *sqlRouter
	query  string

	// In an ordinary Tx, the real driver prepares the statement. The COPY of lib/pq needs that.
	tx       *plainTx
	prepared *sql.Stmt
}

func (r *sqlRouter) Prepare(query string) (driver.Stmt, error) {
	return r.PrepareContext(context.Background(), query)
}

func (r *sqlRouter) PrepareContext(ctx context.Context, query string) (_ driver.Stmt, err error) {
	s := sqlStmt{router: r, query: query, tx: r.plain}
	if s.tx != nil {
		s.prepared, err = r.localTx.PrepareContext(ctx, query)
	}
	return s, err
}

func (s sqlStmt) Close() error {
	if s.prepared == nil {
		return nil
	}
	return s.prepared.Close()
}

func (s sqlStmt) NumInput() int                              { return -1 }
func (s sqlStmt) Exec([]driver.Value) (driver.Result, error) { return nil, ErrNoBlock }
func (s sqlStmt) Query([]driver.Value) (driver.Rows, error)  { return nil, ErrNoBlock }

func (s sqlStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	if s.tx == nil || s.tx != s.router.plain {
		return s.router.ExecContext(ctx, s.query, args)
	}
	if _, err := s.router.route(ctx); err != nil {
		return nil, err
	}
	return s.prepared.ExecContext(ctx, arguments(args)...)
}

func (s sqlStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.router.QueryContext(ctx, s.query, args)
}
