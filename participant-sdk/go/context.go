package pactum

import (
	"context"
	"sync/atomic"
)

// contextKey is the key for both *block and *local values. They share one key so that the one added last hides the
// other.
type contextKey struct{}

type local struct{ openBlocks atomic.Int32 }

// Local returns a context for work outside of any block (a call of Atomic or Join). With this context, a database
// handle passes statements straight to its pool.
//
// While a block that was started from this context is running, statements that use this context are refused. Such a
// statement probably comes from inside the block, which has used the outer ctx variable by mistake. So call Local
// separately for each request, job or goroutine.
func Local(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, new(local))
}

// InBlock reports whether ctx belongs to a block, which is a function that Atomic or Join runs in a transaction.
func InBlock(ctx context.Context) bool { return blockOf(ctx) != nil }

func blockOf(ctx context.Context) *block {
	b, _ := ctx.Value(contextKey{}).(*block)
	return b
}

// binding records whether statements go through a Tx of the application. A Tx that began inside Atomic or Join runs as
// a nested block, which the field block holds. For a Tx that began elsewhere, isLocalTx is true.
type binding struct {
	block     *block
	isLocalTx bool
}

// route returns the block (the call of Atomic or Join, or the Tx inside it) that a statement belongs to. It returns nil
// if the statement may run outside of any block.
func (bound binding) route(ctx context.Context) (*block, error) {
	current := blockOf(ctx)
	if bound.isLocalTx || bound.block != nil {
		if current != nil && (bound.isLocalTx || bound.block.transaction != current.transaction) {
			return nil, current.transaction.lockAndFail(errForeignTx)
		}
		return bound.block, nil
	}

	marker, isLocal := ctx.Value(contextKey{}).(*local)
	switch {
	case current != nil:
		return current, nil
	case !isLocal:
		return nil, ErrNoBlock
	case marker.openBlocks.Load() > 0:
		return nil, errOuterContext
	}
	return nil, nil
}
