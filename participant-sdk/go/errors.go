package pactum

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

var (
	// ErrNoBlock is returned for work inside a block (a call of Run or Join) whose context does not come from
	// that block. Such work would commit by itself, probably by mistake. AfterCommit and Call also return it outside.
	ErrNoBlock = errors.New("pactum: pass the block's context, or pactum.Outside(ctx) to work outside of the block")
	// ErrBlockEnded is returned for work that starts after its block (a call of Run or Join) has ended.
	ErrBlockEnded = errors.New("pactum: the block has ended")
	// ErrInvalidContext is returned in a called service if the request has no valid pactum-context header.
	ErrInvalidContext = errors.New("pactum: the header pactum-context is missing or invalid")

	errNoPool     = errors.New("pactum: the database must be a handle from this client's SQL or Pool")
	errNoReceipt  = errors.New("pactum: without a receipt nobody knows the outcome: look at the block's rows")
	errAcquire    = errors.New("pactum: a connection from Acquire would commit alone: use the handle, or its Begin")
	errNestedKey  = errors.New("pactum: only the outermost block can have an idempotency key")
	errKeyInMySQL = errors.New("pactum: MySQL stores no idempotency keys: give the key a Database in PostgreSQL")
	errNestedJoin = errors.New("pactum: a block cannot join another transaction")
	errNestedMode = errors.New("pactum: a transaction in a block cannot raise the isolation level or have its own BEGIN")

	errLostSession = errors.New("pactum: a Conn has made a setting or taken a lock in a block, and its session has " +
		"ended with that block: finish its work there")
)

// These errors appear as the Cause of an AbortedError.
var (
	errHookInService   = errors.New("a called service cannot have hooks: write to the outbox instead")
	errForeignTx       = errors.New("the block used a Tx that began outside of it: begin the Tx in the block")
	errForeignConn     = errors.New("the block used a Conn whose session lies outside of it: take the Conn in the block")
	errReadOnlyInMySQL = errors.New("MySQL cannot make a part of a transaction read-only: remove that option from the helper")
	errExposed         = errors.New("a Tx has given out its Conn, and so needs its database to itself: end that Tx first")
	errSettingUndone   = errors.New("a nested block has changed a setting of an older Conn, so it cannot roll back")
	errMixed           = errors.New("one pool leads to a gateway and another does not, so they cannot commit together")
	errUnfinished      = errors.New("a block ended before its statements, rows, calls or inner transactions did")
	errBranchEnded     = errors.New("a connection was lost, or its transaction was ended by hand")
	errSwallowed       = errors.New("a statement failed, and its error was ignored")
	errCallUndone      = errors.New("no rollback to a savepoint can undo the work of a called service")
	errNotJoined       = errors.New("a called service has not joined, and may have committed alone")
	errRedirect        = errors.New("a transaction does not follow redirects")
	errOverlap         = errors.New("the rollback of a Tx or nested block enclosed work that was not its own: " +
		"put all that work into one nested Run, and use its context")
)

// errRollback is used internally to roll back a block that has no error to report.
var errRollback = errors.New("pactum: rolled back")

// AbortedError means that the block (a call of Run or Join) cannot commit, even if its code ignores this error.
type AbortedError struct {
	Cause error
	// Conflict is true after a deadlock or a similar conflict, so that a retry may succeed.
	Conflict bool
}

func (e *AbortedError) Error() string { return fmt.Sprint("pactum: aborted: ", e.Cause) }
func (e *AbortedError) Unwrap() error { return e.Cause }

// OutcomeUnknownError means that the transaction may have committed. Pass Receipt to [Client.Outcome]. It is empty
// if the block has used only one database, and had neither [WithTimeout] nor an idempotency key.
//
// The error does not unwrap to Cause. Otherwise code that retries after connection errors would repeat work that may
// have committed.
type OutcomeUnknownError struct {
	Receipt string
	Cause   error
}

func (e *OutcomeUnknownError) Error() string {
	if e.Receipt == "" {
		return fmt.Sprint("pactum: the transaction may have committed, so look at its rows: ", e.Cause)
	}
	return fmt.Sprintf("pactum: the transaction with the receipt %s may have committed: %v", e.Receipt, e.Cause)
}

// KeyReusedError means that an idempotency key was used for another request. Nothing has changed.
type KeyReusedError struct{ Scope, Key string }

func (e *KeyReusedError) Error() string {
	return fmt.Sprintf("pactum: the idempotency key %q was used for another request", e.Key)
}

// hasState reports whether the error's SQLSTATE begins with one of these codes or classes.
func hasState(err error, prefixes ...string) bool {
	state := sqlState(err)
	return state != "" && slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(state, prefix) })
}

// sqlState reads the SQLSTATE from an error of pgx or lib/pq, or from one of Bun's pgdriver.
func sqlState(err error) string {
	var withState interface{ SQLState() string }
	var withFields interface{ Field(byte) string }
	switch {
	case errors.As(err, &withState):
		return withState.SQLState()
	case errors.As(err, &withFields):
		return withFields.Field('C')
	}
	return ""
}

func isDisconnect(err error) bool {
	return err != nil && (!hasState(err, "") || hasState(err, "08", "57P01"))
}

// isUnknownFunction reports whether a call that was meant for the gateway has reached PostgreSQL.
func isUnknownFunction(err error) bool { return hasState(err, "3F000", "42883") }

func isConflict(err error) bool {
	var aborted *AbortedError
	return hasState(err, "40001", "40P01") || errors.As(err, &aborted) && aborted.Conflict
}
