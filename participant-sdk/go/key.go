package pactum

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// Key is an idempotency key.
type Key struct {
	// Scope keeps the keys of different customers apart.
	Scope, Key string
	// Request describes what was asked for. Using the same key with a different Request gives a [KeyReusedError].
	Request string
	// Keep is the time until the key expires. Zero means the database's default.
	Keep time.Duration
	// Database is the handle, from [Client.SQL] or [Client.Pool], of the database that stores the keys. The default is
	// the client's first handle.
	Database any
}

// RunWithKey is like [Client.Run], but commits at most once for each key. It stores the result of work as JSON, and a
// repeated call returns that result.
func RunWithKey[T any](
	ctx context.Context, c *Client, key Key, work func(context.Context) (T, error), options ...Option,
) (T, error) {
	var result, zero T
	if InBlock(ctx) {
		return zero, errNestedKey
	}
	index := slices.IndexFunc(c.handles, func(h any) bool { return key.Database == nil || h == key.Database })
	if index < 0 {
		return zero, errNoPool
	}

	options = append(slices.Clip(options), func(s *settings) { s.needsReceipt = true })
	var stored string
	err := c.Run(ctx, func(ctx context.Context) (err error) {
		if stored, err = key.claim(ctx, c.pools[index]); err != nil {
			return err
		}
		if stored != "" {
			return errRollback
		}
		if result, err = work(ctx); err != nil {
			return err
		}
		return key.store(ctx, c.pools[index], result)
	}, options...)

	if stored != "" {
		result = zero
		if err = json.Unmarshal([]byte(stored), &result); err != nil {
			err = fmt.Errorf("pactum: an earlier call has committed, but its result is unreadable: %w", err)
		}
	}
	if err != nil {
		return zero, err
	}
	return result, nil
}

func (k Key) claim(ctx context.Context, p pool) (string, error) {
	const query = "SELECT pactum_participant.claim_key($1, $2, $3, make_interval(secs => $4))"
	keep := sql.NullFloat64{Float64: k.Keep.Seconds(), Valid: k.Keep != 0}
	stored, err := queryText(ctx, p, query, k.Scope, k.Key, k.Request, keep)
	if hasState(err, "23505") {
		return "", &KeyReusedError{Scope: k.Scope, Key: k.Key}
	}
	return stored, err
}

func (k Key) store(ctx context.Context, p pool, result any) error {
	const query = "SELECT pactum_participant.store_result($1, $2, $3)::text"
	encoded, err := json.Marshal(result)
	if err == nil {
		_, err = queryText(ctx, p, query, k.Scope, k.Key, string(encoded))
	}
	return err
}

func queryText(ctx context.Context, p pool, query string, args ...any) (string, error) {
	s, err := blockOf(ctx).start(ctx, p, "", nil)
	if err != nil {
		return "", err
	}
	text, err := s.branch.conn.text(s.ctx, query, args...)
	return text, s.end(err)
}
