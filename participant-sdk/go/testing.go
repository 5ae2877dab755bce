package pactum

import "sync/atomic"

var isWithoutGateway atomic.Bool

// WithoutGateway lets this process commit its databases one after the other, with ordinary commits. Call it only in
// tests, for example in TestMain. The pools may then lead to PostgreSQL itself, to SQLite or to a mock.
func WithoutGateway() { isWithoutGateway.Store(true) }
