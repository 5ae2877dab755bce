// Package pactum commits changes to several PostgreSQL, MySQL or MariaDB databases together, through Pactum's gateway.
//
// [Client.SQL] and [Client.Pool] make a handle for each of the application's pools. [Client.Run] runs a
// function, called a block, in one transaction. The handles find that transaction in the context.
package pactum

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"
)

// Version is the release of Pactum that this module belongs to.
const Version = "0.7.0"

// Client holds an application's pools. Its zero value is ready for use. Create all handles first. After that, the
// client is safe for concurrent use.
type Client struct {
	// Traceparent, if set, returns the W3C traceparent of the context's current span.
	Traceparent func(context.Context) string

	pools   []pool
	handles []any
}

// Run runs work in one transaction, which commits if work returns nil. Any error other than an
// [OutcomeUnknownError] means that nothing has committed. The work runs once, unless [WithRetries] allows more.
//
// Inside another block, Run sets a savepoint in all databases instead. Of its options, only [WithReadOnly] and
// [WithIsolation] then count.
func (c *Client) Run(ctx context.Context, work func(context.Context) error, options ...Option) error {
	settings := c.settings(ctx, options)
	if outer := blockOf(ctx); outer != nil {
		inner, err := outer.nest(settings.mode, false, nil)
		if err != nil {
			return err
		}
		return inner.run(ctx, work)
	}

	if _, err := (binding{}).route(ctx); err != nil {
		return err
	}

	pauseLimit := 10 * time.Millisecond
	for attempt := 0; ; attempt++ {
		t := &transaction{client: c, settings: settings, mayBypass: isWithoutGateway.Load()}
		err := t.run(ctx, work)
		if t.lostAnswer != nil {
			err = t.resolve(context.WithoutCancel(ctx))
		}
		if err == nil {
			for _, hook := range t.hooks {
				runHook(ctx, hook.run)
			}
			return nil
		}
		if attempt >= settings.retries || !t.hadConflict(err) {
			return err
		}

		select {
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		case <-time.After(rand.N(pauseLimit)):
			pauseLimit = min(2*pauseLimit, time.Second)
		}
	}
}

type hook struct {
	block *block
	run   func(context.Context) error

	// step and goroutine say when and where it was added.
	step      int
	goroutine int64
}

// AfterCommit runs a function once the transaction in ctx has committed. The function runs outside of it, and its
// error or panic is logged with slog. A service that has joined its caller's transaction never learns the outcome, so
// there AfterCommit aborts the transaction.
func AfterCommit(ctx context.Context, run func(context.Context) error) error {
	b := blockOf(ctx)
	if b == nil {
		return ErrNoBlock
	}
	t := b.transaction
	t.mu.Lock()
	defer t.mu.Unlock()

	if err := b.refusal(); err != nil {
		return err
	}
	if t.isJoined {
		return t.fail(errHookInService)
	}
	b.countStep()
	t.hooks = append(t.hooks, hook{b, run, t.outermost.steps, goroutineID()})
	return nil
}

func runHook(ctx context.Context, run func(context.Context) error) {
	defer func() {
		if value := recover(); value != nil {
			slog.ErrorContext(ctx, "pactum: a hook panicked after the commit", "panic", value)
		}
	}()

	// The transaction has committed, so the hook must run even if the request was cancelled.
	if err := run(Outside(context.WithoutCancel(ctx))); err != nil {
		slog.ErrorContext(ctx, "pactum: a hook failed after the commit", "error", err)
	}
}
