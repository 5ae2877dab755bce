package pactum

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
)

// contextKey is the key for both *block and *local values. They share one key so that the one added last hides the
// other.
type contextKey struct{}

// local marks a context whose work belongs to no block.
type local struct {
	// isGuarded is true for [Local], whose context is refused while openBlocks is not 0.
	isGuarded  bool
	openBlocks atomic.Int32
}

var warnOfLocal = sync.OnceFunc(func() {
	slog.Warn("pactum: Local has left a block, so its work commits alone: remove that call, or use pactum.Outside")
})

// Outside returns a context whose work is no part of the surrounding block, and commits by itself.
func Outside(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, new(local))
}

// Local marks the context of one request or job. While a block that was started from this context is running,
// statements that use this context are refused, also in other goroutines. Such a statement probably comes from inside
// the block, which has used the outer ctx variable by mistake.
//
// In a called service whose block has done nothing yet, Local returns ctx, so a middleware can call it for all routes.
// In any other block, Local leaves that block as [Outside] does, and logs a warning.
func Local(ctx context.Context) context.Context {
	b := blockOf(ctx)
	// The lock is held during this module's own statements, whose tracer may call Local.
	if b != nil && b.transaction.isJoined && b.transaction.mu.TryLock() {
		defer b.transaction.mu.Unlock()
		if b.transaction.outermost.steps == 0 && b.refusal() == nil {
			return ctx
		}
	}
	if b != nil {
		warnOfLocal()
	}
	return context.WithValue(ctx, contextKey{}, &local{isGuarded: true})
}

// InBlock reports whether ctx belongs to a block, which is a function that Atomic or Join runs in a transaction.
func InBlock(ctx context.Context) bool { return blockOf(ctx) != nil }

func blockOf(ctx context.Context) *block {
	b, _ := ctx.Value(contextKey{}).(*block)
	return b
}
