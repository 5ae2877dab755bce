package pactum

import (
	"cmp"
	"context"
)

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
	case bound.plain != nil && current != nil && current.transaction.mayBypass:
		s, err := current.start(ctx, fixture{bound.plain})
		return nil, s.end(err)
	case current != nil && (bound.plain != nil || bound.block != nil && bound.block.transaction != current.transaction):
		return nil, current.transaction.lockAndFail(errForeignTx)
	case bound.block != nil || current != nil:
		return cmp.Or(bound.block, current), nil
	}

	// The context names no block. Run aborts after a refusal, because the application may ignore the error.
	t, err := checkContext(ctx)
	switch isStrict := t != nil && t.isStrict; {
	case bound.plain == nil && isStrict:
		t.lockAndFail(err)
	case bound.plain != nil && isStrict && t != bound.plain.around:
		return nil, t.lockAndFail(errForeignTx)
	case bound.plain != nil:
		return nil, nil
	}
	return nil, err
}

// checkContext returns an error if work inside a block uses a context that does not come from that block. It then also
// returns the transaction of this goroutine, if there is one.
func checkContext(ctx context.Context) (*transaction, error) {
	marker, isMarked := ctx.Value(contextKey{}).(*local)
	if isMarked && marker.isGuarded && marker.openBlocks.Load() > 0 {
		return transactionOfGoroutine(), errOuterContext
	}
	if !isMarked {
		if t := transactionOfGoroutine(); t != nil {
			return t, ErrNoBlock
		}
	}
	return nil, nil
}
