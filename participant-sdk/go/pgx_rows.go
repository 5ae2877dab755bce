package pactum

import (
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
)

// pgxRows, pgxRow and pgxBatch wrap the results of pgx. Each calls statement.end once pgx no longer needs the
// connection, which frees the connection for the transaction's next statement.
type pgxRows struct {
	pgx.Rows
	statement *statement
}

func (r pgxRows) Next() bool {
	hasRow := r.Rows.Next()
	if !hasRow {
		r.Close()
	}
	return hasRow
}

func (r pgxRows) Close() {
	r.Rows.Close()
	r.statement.end(r.Err())
}

type pgxRow struct {
	row       pgx.Row
	statement *statement
}

func (r pgxRow) Scan(targets ...any) error { return r.statement.end(r.row.Scan(targets...)) }

type pgxBatch struct {
	pgx.BatchResults
	statement *statement
	err       error
}

func (b *pgxBatch) Close() error {
	// Close a failed batch only once. A second Close could touch a connection that is already back in the pool.
	if b.err == nil {
		b.err = b.statement.end(b.BatchResults.Close())
	}
	return b.err
}

// refusedRows and refusedBatch are the empty results of a statement that this package has refused to run. Their methods
// return the error, because users of pgx look for it there. They embed pgx's interfaces so that this package still
// compiles when a minor release of pgx adds a method.
type refusedRows struct {
	pgx.Rows
	err error
}

func (r refusedRows) Close()                                       {}
func (r refusedRows) Err() error                                   { return r.err }
func (r refusedRows) CommandTag() pgconn.CommandTag                { return pgconn.CommandTag{} }
func (r refusedRows) FieldDescriptions() []pgconn.FieldDescription { return nil }
func (r refusedRows) Next() bool                                   { return false }
func (r refusedRows) Scan(...any) error                            { return r.err }
func (r refusedRows) Values() ([]any, error)                       { return nil, r.err }
func (r refusedRows) RawValues() [][]byte                          { return nil }
func (r refusedRows) Conn() *pgx.Conn                              { return nil }
func (r refusedRows) TypeMap() *pgtype.Map                         { return nil }

type refusedBatch struct {
	pgx.BatchResults
	err error
}

func (b refusedBatch) Exec() (pgconn.CommandTag, error) { return pgconn.CommandTag{}, b.err }
func (b refusedBatch) Query() (pgx.Rows, error)         { return refusedRows{err: b.err}, b.err }
func (b refusedBatch) QueryRow() pgx.Row                { return refusedRows{err: b.err} }
func (b refusedBatch) Close() error                     { return b.err }
func (b refusedBatch) Tx() pgx.Tx                       { return nil }
