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

// route returns the block (the call of Run or Join, or the Tx inside it) that a statement belongs to. It returns nil
// if the statement may run outside of any block.
func (bound binding) route(ctx context.Context) (*block, error) {
	current := blockOf(ctx)
	switch {
	case bound.plain != nil && current != nil && current.transaction.mayBypass:
		s, err := current.start(ctx, fixture{bound.plain}, "", nil)
		return nil, s.end(err)
	case current != nil && (bound.plain != nil || bound.block != nil && bound.block.transaction != current.transaction):
		return nil, current.transaction.lockAndFail(errForeignTx)
	case bound.block != nil || current != nil:
		return cmp.Or(bound.block, current), nil
	}

	// The context names no block. If this goroutine runs one, the application has passed the wrong context. The block
	// then aborts, because the application may ignore the error.
	if ctx.Value(contextKey{}) == (outside{}) {
		return nil, nil
	}
	switch t := transactionOfGoroutine(); {
	case t == nil || bound.plain != nil && t == bound.plain.around:
		return nil, nil
	case bound.plain != nil:
		return nil, t.lockAndFail(errForeignTx)
	default:
		t.lockAndFail(ErrNoBlock)
		return nil, ErrNoBlock
	}
}
