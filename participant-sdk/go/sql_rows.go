package pactum

import (
	"cmp"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"reflect"
)

// sqlRows adapts the rows from the application's pool to the interface driver.Rows. Closing the rows frees the
// connection for the transaction's next statement.
type sqlRows struct {
	rows      *sql.Rows
	types     []*sql.ColumnType
	targets   []any
	statement *statement
}

func (r *sqlRows) Columns() []string {
	names := make([]string, len(r.types))
	for i, column := range r.types {
		names[i] = column.Name()
	}
	return names
}

// Next belongs to the interface, but database/sql calls NextRow and ScanColumn instead.
func (r *sqlRows) Next([]driver.Value) error { return errors.ErrUnsupported }

func (r *sqlRows) NextRow() error {
	if !r.rows.Next() {
		return cmp.Or(r.rows.Err(), io.EOF)
	}
	return nil
}

// ScanColumn collects the application's targets, and scans the row with the last one. So the real driver sees them.
func (r *sqlRows) ScanColumn(_ driver.ScanContext, index int, target any) error {
	if r.targets = append(r.targets[:index], target); len(r.targets) < len(r.types) {
		return nil
	}
	return r.rows.Scan(r.targets...)
}

// HasNextResultSet relies on the pool's rows, which close themselves after their last result set.
func (r *sqlRows) HasNextResultSet() bool {
	_, err := r.rows.Columns()
	return err == nil
}

func (r *sqlRows) NextResultSet() (err error) {
	if !r.rows.NextResultSet() {
		return cmp.Or(r.rows.Err(), io.EOF)
	}
	r.types, err = r.rows.ColumnTypes()
	return err
}

func (r *sqlRows) Close() error { return r.statement.end(cmp.Or(r.rows.Close(), r.rows.Err())) }

func (r *sqlRows) ColumnTypeDatabaseTypeName(i int) string { return r.types[i].DatabaseTypeName() }
func (r *sqlRows) ColumnTypeLength(i int) (int64, bool)    { return r.types[i].Length() }
func (r *sqlRows) ColumnTypeNullable(i int) (bool, bool)   { return r.types[i].Nullable() }
func (r *sqlRows) ColumnTypePrecisionScale(i int) (int64, int64, bool) {
	return r.types[i].DecimalSize()
}
func (r *sqlRows) ColumnTypeScanType(i int) reflect.Type { return r.types[i].ScanType() }
