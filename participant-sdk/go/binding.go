package pactum

import "context"

// binding records whether statements go through a Tx of the application. A Tx that began in a block runs as a nested
// block, which the field block holds. For a Tx that began elsewhere, the field plain is set.
type binding struct {
	block *block
	plain *plainTx
}

// plainTx is an ordinary transaction in one database.
type plainTx struct {
	// around is the transaction, if any, that the application has left with [Outside] to begin this Tx.
	around *transaction
	send   func(ctx context.Context, query string) error
}

// route returns the block (the call of Atomic or Join, or the Tx inside it) that a statement belongs to. It returns nil
// if the statement may run outside of any block.
func (bound binding) route(ctx context.Context) (*block, error) {
	current := blockOf(ctx)
	switch {
	case bound.plain != nil:
		return nil, bound.plain.admit(ctx, current)
	case bound.block != nil && current != nil && bound.block.transaction != current.transaction:
		return nil, current.transaction.lockAndFail(errForeignTx)
	case bound.block != nil:
		return bound.block, nil
	case current != nil:
		return current, nil
	}
	return nil, abortStrict(checkContext(ctx))
}

// admit returns an error if a block uses this Tx, which would commit alone.
func (tx *plainTx) admit(ctx context.Context, current *block) error {
	if current != nil && isWithoutGateway.Load() {
		s, err := current.start(ctx, fixture{tx})
		return s.end(err)
	}
	if current != nil {
		return current.transaction.lockAndFail(errForeignTx)
	}
	if t := transactionOfGoroutine(); t != nil && t.isStrict && t != tx.around && checkContext(ctx) != nil {
		return t.lockAndFail(errForeignTx)
	}
	return nil
}

// checkContext returns an error if work inside a block uses a context that does not come from that block.
func checkContext(ctx context.Context) error {
	marker, isMarked := ctx.Value(contextKey{}).(*local)
	if isMarked && marker.isGuarded && marker.openBlocks.Load() > 0 {
		return errOuterContext
	}
	if isMarked && marker.openBlocks.Load() == 0 {
		return nil
	}
	// The stack still shows a block if a tracer has replaced the goroutine's labels.
	if isInBlock, _ := inspectStack(); isInBlock || transactionOfGoroutine() != nil {
		return ErrNoBlock
	}
	return nil
}

// abortStrict keeps this goroutine's call of Run from committing after a refusal, which the application may ignore.
func abortStrict(refusal error) error {
	if t := transactionOfGoroutine(); refusal != nil && t != nil && t.isStrict {
		t.lockAndFail(refusal)
	}
	return refusal
}
