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

	// outer is the block in which Local was called, if any, and handlers the number of HTTP handlers at that call.
	outer          *block
	handlers       int
	isOfMiddleware atomic.Bool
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
// Inside a block, Local leaves that block as [Outside] does, and logs a warning. But if a middleware passes the context
// on to another http.Handler, that handler stays in the block.
func Local(ctx context.Context) context.Context {
	marker := &local{isGuarded: true, outer: blockOf(ctx)}
	if marker.outer != nil {
		_, marker.handlers = inspectStack()
	}
	return context.WithValue(ctx, contextKey{}, marker)
}

func (l *local) block() *block {
	if l.outer == nil || l.isOfMiddleware.Load() {
		return l.outer
	}
	if _, handlers := inspectStack(); handlers > l.handlers {
		l.isOfMiddleware.Store(true)
		return l.outer
	}
	warnOfLocal()
	return nil
}

// InBlock reports whether ctx belongs to a block, which is a function that Atomic or Join runs in a transaction.
func InBlock(ctx context.Context) bool { return blockOf(ctx) != nil }

func blockOf(ctx context.Context) *block {
	if marker, ok := ctx.Value(contextKey{}).(*local); ok {
		return marker.block()
	}
	b, _ := ctx.Value(contextKey{}).(*block)
	return b
}
