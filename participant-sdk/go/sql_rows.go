package pactum

import (
	"cmp"
	"database/sql"
	"database/sql/driver"
	"io"
	"reflect"
)

// sqlRows adapts the rows from the application's pool to the interface driver.Rows. Closing the rows frees the
// connection for the transaction's next statement.
type sqlRows struct {
	rows      *sql.Rows
	types     []*sql.ColumnType
	statement *statement
}

func (r *sqlRows) Columns() []string {
	names := make([]string, len(r.types))
	for i, column := range r.types {
		names[i] = column.Name()
	}
	return names
}

func (r *sqlRows) Next(values []driver.Value) error {
	if !r.rows.Next() {
		return cmp.Or(r.rows.Err(), io.EOF)
	}
	targets := make([]any, len(values))
	for i := range values {
		targets[i] = (*any)(&values[i])
	}
	return r.rows.Scan(targets...)
}

func (r *sqlRows) Close() error { return r.statement.end(cmp.Or(r.rows.Close(), r.rows.Err())) }

func (r *sqlRows) ColumnTypeDatabaseTypeName(i int) string { return r.types[i].DatabaseTypeName() }
func (r *sqlRows) ColumnTypeLength(i int) (int64, bool)    { return r.types[i].Length() }
func (r *sqlRows) ColumnTypeNullable(i int) (bool, bool)   { return r.types[i].Nullable() }
func (r *sqlRows) ColumnTypePrecisionScale(i int) (int64, int64, bool) {
	return r.types[i].DecimalSize()
}
func (r *sqlRows) ColumnTypeScanType(i int) reflect.Type { return r.types[i].ScanType() }
