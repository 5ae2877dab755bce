package pactum

import (
	"context"
	"database/sql"
	"time"
)

// Option configures a transaction.
type Option func(*settings)

type settings struct {
	timeout           time.Duration
	retries           int
	mode              sql.TxOptions
	name, traceparent string
	declinesWait      bool
	isSeparate        bool
	needsReceipt      bool
}

// WithTimeout sets the time limit for each attempt to run the transaction. The default is set by the gateway, and is
// usually 30 seconds. With this option, even a block in one database finds out its outcome after a lost answer.
func WithTimeout(timeout time.Duration) Option {
	return func(s *settings) { s.timeout, s.needsReceipt = timeout, timeout != 0 }
}

// WithName sets the name under which operators see the transaction, such as "checkout".
func WithName(name string) Option { return func(s *settings) { s.name = name } }

// WithRetries sets how often a block may run again after a conflict, such as a deadlock. The default is 0.
func WithRetries(retries int) Option { return func(s *settings) { s.retries = retries } }

// WithIsolation sets the isolation level in all databases.
func WithIsolation(level sql.IsolationLevel) Option {
	return func(s *settings) { s.mode.Isolation = level }
}

// WithReadOnly makes the transaction READ ONLY in all databases of this service.
func WithReadOnly() Option { return func(s *settings) { s.mode.ReadOnly = true } }

// WithoutWaitingRule lets the block turn to another database without waiting for the commits that are under way there.
// It still commits in all databases or in none, but a lock or a row in one database says nothing about the others.
func WithoutWaitingRule() Option { return func(s *settings) { s.declinesWait = true } }

// WithSeparateBranches lets the block call a service several times, although those calls do not see each other's
// changes.
func WithSeparateBranches() Option { return func(s *settings) { s.isSeparate = true } }

// WithTraceparent sets the parent span of the commit in a trace. span is a W3C traceparent.
func WithTraceparent(span string) Option { return func(s *settings) { s.traceparent = span } }

func (c *Client) settings(ctx context.Context, options []Option) settings {
	var s settings
	if c.Traceparent != nil {
		s.traceparent = c.Traceparent(ctx)
	}
	for _, option := range options {
		option(&s)
	}
	return s
}
