package pactum

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
)

// At MySQL and MariaDB, pactum.enter begins the local transaction, and another call ends it. The server refuses every
// other end. This module imports no driver for them.

// recordChanged is MariaDB's number for a conflict of two writers. Its SQLSTATE says nothing.
const recordChanged = 1020

// kinds says for each *sql.DB whether it leads to MySQL or MariaDB.
var kinds sync.Map

// learnKind asks the server what it is, once for each pool. Call it only where a gateway is expected.
func (c *sqlConnection) learnKind(ctx context.Context) error {
	if c.isMySQL || c.status() != statusUnknown {
		return nil // It is known already, or the driver is pgx.
	}
	isMySQL, isKnown := kinds.Load(c.pool)
	if !isKnown {
		var version string
		if err := c.conn.QueryRowContext(ctx, "SELECT version()").Scan(&version); err != nil {
			return err
		}
		isMySQL = !strings.HasPrefix(version, "PostgreSQL")
		kinds.Store(c.pool, isMySQL)
	}
	c.isMySQL = isMySQL.(bool)
	return nil
}

// setMode sets the mode of the transaction that pactum.enter begins next.
func (c *sqlConnection) setMode(ctx context.Context, mode sql.TxOptions) error {
	var modes []string
	if mode.Isolation != sql.LevelDefault {
		modes = append(modes, "ISOLATION LEVEL "+mode.Isolation.String())
	}
	if mode.ReadOnly {
		modes = append(modes, "READ ONLY")
	}
	if modes == nil {
		return nil
	}
	return c.exec(ctx, "SET TRANSACTION "+strings.Join(modes, ", "))
}

// asText puts the argument into a call, because the gateway sees no parameters at MySQL. An argument may come from
// another service, and a valid one needs no escapes.
func asText(call string, args []any) (string, error) {
	if !strings.HasPrefix(call, "SELECT pactum.") {
		return "", errKeyInMySQL
	}
	argument := fmt.Sprint(args...)
	if strings.ContainsFunc(argument, func(r rune) bool { return r < ' ' || r > '~' || r == '\'' || r == '\\' }) {
		return "", &mysqlError{errors.New("pactum: a receipt or a service's pactum-enlisted is invalid"), "22023"}
	}
	return strings.Replace(call, "$1", "'"+argument+"'", 1), nil
}

// mysqlError gives an error of MySQL the method by which those of PostgreSQL tell their SQLSTATE.
type mysqlError struct {
	error
	state string
}

func (e *mysqlError) SQLState() string { return e.state }
func (e *mysqlError) Unwrap() error    { return e.error }

// withState wraps an error that the server has sent. It reads the fields of go-sql-driver's MySQLError.
func (c *sqlConnection) withState(err error) error {
	for cause := err; c.isMySQL && cause != nil; cause = errors.Unwrap(cause) {
		fields := reflect.Indirect(reflect.ValueOf(cause))
		if fields.Kind() != reflect.Struct || fields.FieldByName("Number").Kind() != reflect.Uint16 {
			continue
		}
		if fields.FieldByName("Number").Uint() == recordChanged {
			return &mysqlError{err, "40001"}
		}
		if state := fields.FieldByName("SQLState"); state.Kind() == reflect.Array {
			return &mysqlError{err, fmt.Sprintf("%s", state)}
		}
	}
	return err
}
