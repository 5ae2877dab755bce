package pactum

import (
	"context"
	"sync/atomic"
)

// contextKey has a *block or a *local as its value, so that the inner one hides the outer one.
type contextKey struct{}

type local struct{ openBlocks atomic.Int32 }

// Local returns a context with which handles pass statements to their pools, outside of any block.
//
// While a block that began with this context runs, the context itself is refused, because its use probably
// means that the block took the wrong variable. So call Local for each request, job or goroutine.
func Local(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, new(local))
}

// InBlock reports whether the context comes from a block.
func InBlock(ctx context.Context) bool { return blockOf(ctx) != nil }

func blockOf(ctx context.Context) *block {
	b, _ := ctx.Value(contextKey{}).(*block)
	return b
}

// binding says whether statements go through a Tx, and where that Tx began.
type binding struct {
	block     *block
	isLocalTx bool
}

// route returns the block that a statement belongs to, or nil if it may run outside of any block.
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
