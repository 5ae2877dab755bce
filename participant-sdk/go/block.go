package pactum

import (
	"cmp"
	"context"
	"database/sql"
	"slices"
)

// block is one level of a transaction: a call of Run or Join, or a Tx that the application has begun inside such a
// call. A nested block has a savepoint in each database that it has used.
type block struct {
	transaction *transaction
	parent      *block
	savepoint   string
	helper      string // To which helper's transaction its statements belong: see savepoints.go.
	isReadOnly  bool   // Whether it is read-only in a transaction that may write.
	failure     error
	hasEnded    bool
	ended       chan struct{} // Only a nested block has it.
	hasEnlisted bool
	unfinished  int // How many statements, calls and nested blocks are still running in this block.

	// hasChangedSession says that it has changed a setting of a Conn that was in use before the block.
	hasChangedSession bool

	// A step is a statement, a call to a service, or a call of AfterCommit. steps counts the steps of this block and
	// its nested blocks. stepsBefore is the number of steps that the transaction had when this block began. If the
	// transaction has more steps than the sum of both, other code has worked in the transaction during this block.
	steps, stepsBefore int
}

func (b *block) run(ctx context.Context, work func(context.Context) error) error {
	// This deferred call rolls the block back after a panic or runtime.Goexit. Otherwise the block has already ended,
	// and the call does nothing.
	defer b.end(errRollback)
	return b.end(work(context.WithValue(ctx, contextKey{}, b)))
}

// nest begins a nested block. It is a helper's transaction, unless it is a savepoint without Pactum too. If it runs on a
// Conn, that has the given session.
func (b *block) nest(mode sql.TxOptions, isSavepoint bool, on *session) (*block, error) {
	t := b.transaction
	t.mu.Lock()
	defer t.mu.Unlock()

	if err := b.refusal(); err != nil {
		return nil, err
	}
	if mode.Isolation > max(t.mode.Isolation, sql.LevelReadCommitted) {
		return nil, errNestedMode
	}
	b.unfinished++
	name := t.newName("t")
	inner := &block{transaction: t, parent: b, savepoint: "pactum_" + name, stepsBefore: t.outermost.steps}
	inner.ended = make(chan struct{})
	inner.isReadOnly = b.isReadOnly || mode.ReadOnly && !t.mode.ReadOnly
	if inner.helper = on.helperIn(b); !isSavepoint {
		inner.helper = innerHelper(inner.helper, name)
	}
	return inner, nil
}

// refusal returns the error with which new work is refused, if this block or an enclosing block has ended or failed.
// Otherwise it returns nil.
func (b *block) refusal() error {
	for ; b != nil; b = b.parent {
		if b.hasEnded {
			return ErrBlockEnded
		}
		if b.failure != nil {
			return b.failure
		}
	}
	return nil
}

// fail marks the block so that it cannot commit. It returns the first failure that was recorded.
func (b *block) fail(cause error) error {
	if b.failure == nil {
		aborted, ok := cause.(*AbortedError)
		if !ok {
			aborted = &AbortedError{Cause: cause, Conflict: isConflict(cause)}
		}
		b.failure = aborted
	}
	return b.failure
}

func (b *block) countStep() {
	for ; b != nil; b = b.parent {
		b.steps++
	}
}

func (b *block) isWithin(outer *block) bool {
	return b != nil && (b == outer || b.parent.isWithin(outer))
}

// end ends the block. If err is nil and nothing has failed, the outermost block commits, and a nested block releases
// its savepoints. Otherwise end rolls the block back and returns the reason.
func (b *block) end(err error) error {
	t := b.transaction
	t.mu.Lock()
	defer t.mu.Unlock()

	if b.hasEnded {
		return ErrBlockEnded
	}
	if b.unfinished > 0 {
		t.fail(errUnfinished)
	}
	err = cmp.Or(err, b.refusal())
	b.hasEnded = true

	ctx, cancel := t.bounded(t.ctx)
	defer cancel()
	if b.parent == nil {
		defer t.close()
		if err != nil {
			return err
		}
		return t.commit(ctx)
	}

	close(b.ended)
	b.parent.unfinished--
	b.parent.hasEnlisted = b.parent.hasEnlisted || b.hasEnlisted
	if err == nil && slices.ContainsFunc(t.branches, b.hasFailedIn) {
		err = b.fail(errSwallowed)
	}
	if err != nil && b.parent.refusal() == nil {
		b.rollBack(ctx)
	}
	if b.parent.refusal() == nil {
		t.releaseSavepoints(ctx)
	}
	return cmp.Or(err, b.parent.refusal())
}

// cancel rolls back the nested block behind an application's Tx. If the block's work cannot be undone, the enclosing
// block fails and reports the error.
func (b *block) cancel() error {
	if err := b.end(errRollback); err != errRollback {
		return err
	}
	return nil
}

func (b *block) hasFailedIn(br *branch) bool {
	return br.running == nil && slices.Contains(br.savepoints, b) && br.conn.status() == statusFailed
}

func (b *block) rollBack(ctx context.Context) {
	t := b.transaction
	if b.hasEnlisted {
		t.fail(errCallUndone)
		return
	}
	if b.hasChangedSession {
		t.fail(errSettingUndone)
		return
	}
	// Other code has worked in the transaction since this block's savepoint. That work may belong to this block, or to
	// a goroutine that expects it to commit. Neither keeping nor undoing it is safe, so the enclosing block fails.
	// The savepoint of a read-only block encloses no such work, because it ends when another block needs its database.
	if !b.isReadOnly && t.outermost.steps != b.stepsBefore+b.steps {
		b.parent.fail(errOverlap)
		return
	}

	t.hooks = slices.DeleteFunc(t.hooks, func(h hook) bool { return h.block.isWithin(b) })
	for _, br := range t.branches {
		if i := slices.Index(br.savepoints, b); i >= 0 {
			br.savepoints = br.savepoints[:i+1]
			if err := br.execFor(ctx, b.helper, "ROLLBACK TO SAVEPOINT "+b.savepoint); err != nil {
				t.fail(err)
			}
		}
	}
}
