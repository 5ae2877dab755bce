package pactum

import "context"

// contextKey is the key for both *block and outside values. They share one key so that the one added last hides the
// other.
type contextKey struct{}

// outside marks a context whose work belongs to no block.
type outside struct{}

// Outside returns a context whose work is no part of the surrounding block, and commits by itself.
func Outside(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, outside{})
}

// InBlock reports whether ctx belongs to a block, which is a function that Run or Join runs in a transaction.
func InBlock(ctx context.Context) bool { return blockOf(ctx) != nil }

func blockOf(ctx context.Context) *block {
	b, _ := ctx.Value(contextKey{}).(*block)
	return b
}
