// This file is part of the driver for Go, a small web service that runs the steps (JSON instructions) that a test sends
// it. It has the steps that the drivers of all languages support. A block is the code that runs in one Pactum
// transaction.

package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"pactum.invalid/pactum"
)

type step struct {
	Op, DB, Text, URL, Name, Traceparent, Isolation, Request string

	Steps   []json.RawMessage
	N       int
	Timeout float64
	Retries *int
	Key     *string

	ReadOnly, WithoutWaitingRule, SeparateBranches bool
}

type request struct {
	mu          sync.Mutex
	notes       []string
	outer, kept context.Context
	cancel      context.CancelFunc
}

type program struct {
	*request
	databases map[string]database
}

func (r *request) note(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notes = append(r.notes, text)
}

func parse(text json.RawMessage) (s step) {
	must(0, json.Unmarshal(text, &s))
	return s
}

func (p program) run(ctx context.Context, steps []json.RawMessage) error {
	for _, text := range steps {
		if err := p.step(ctx, parse(text)); err != nil {
			return err
		}
	}
	return nil
}

func (p program) step(ctx context.Context, s step) (err error) {
	switch s.Op {
	case "atomic":
		return p.atomic(ctx, s)
	case "once":
		return client.Run(ctx, func(ctx context.Context) error { return p.run(ctx, s.Steps) })
	case "stray":
		return p.databases[s.DB].exec(context.Background(), s.Text)
	case "transaction":
		// Inside a block, wrap the Tx in a nested block, so that a rollback also undoes the work in other databases. A
		// Tx alone cannot do that, because it has no context.Context that other statements could use.
		if pactum.InBlock(ctx) {
			return client.Run(ctx, func(ctx context.Context) error { return p.begin(ctx, s) })
		}
		return p.begin(ctx, s)
	case "helper":
		return p.begin(ctx, s)
	case "connection":
		return p.connection(ctx, s)
	case "on_pool":
		p.databases = handles
		return p.run(ctx, s.Steps)
	case "plain":
		p.databases = pools
		return p.begin(ctx, s)
	case "together":
		var group sync.WaitGroup
		steps := slices.Repeat(s.Steps, max(1, s.N))
		failures := make([]error, len(steps))
		for i, each := range steps {
			group.Go(func() { failures[i] = p.step(ctx, parse(each)) })
		}
		group.Wait()
		return errors.Join(failures...)
	case "write":
		return p.databases[s.DB].write(ctx, s.N)
	case "sql":
		return p.databases[s.DB].exec(ctx, s.Text)
	case "note":
		p.note(s.Text)
	case "raise":
		return errors.New("raised")
	case "try":
		if err := p.run(ctx, s.Steps); err != nil {
			p.note(fmt.Sprintf("caught %T: %v", err, err))
		}
	case "hook":
		p.databases = handles
		return pactum.AfterCommit(ctx, func(ctx context.Context) error { return p.run(ctx, s.Steps) })
	case "visit":
		return check(http.Get(s.URL))
	case "call":
		request := must(http.NewRequestWithContext(ctx, "POST", s.URL, bytes.NewReader(must(json.Marshal(s.Steps)))))
		request.Header.Set("Content-Type", "application/json")
		return check((&http.Client{Transport: pactum.Transport{}}).Do(request))
	case "outcome":
		outcome, err := client.Outcome(ctx, s.Text)
		p.note(string(outcome))
		return err
	case "repeat":
		for i := 0; i < s.N && err == nil; i++ {
			err = p.run(ctx, s.Steps)
		}
	case "by_hand":
		return byHand(ctx, parse(s.Steps[0]).Text, parse(s.Steps[1]).Text)
	default:
		return p.goStep(ctx, s)
	}
	return err
}

func (p program) atomic(ctx context.Context, s step) error {
	options := []pactum.Option{
		pactum.WithName(s.Name),
		pactum.WithTraceparent(s.Traceparent),
		pactum.WithTimeout(time.Duration(s.Timeout * float64(time.Second))),
	}
	if s.Retries != nil {
		options = append(options, pactum.WithRetries(*s.Retries))
	}
	if s.Isolation != "" {
		options = append(options, pactum.WithIsolation(sql.LevelSerializable))
	}
	if s.ReadOnly {
		options = append(options, pactum.WithReadOnly())
	}
	if s.WithoutWaitingRule {
		options = append(options, pactum.WithoutWaitingRule())
	}
	if s.SeparateBranches {
		options = append(options, pactum.WithSeparateBranches())
	}
	if s.Key == nil {
		return client.Run(ctx, func(ctx context.Context) error { return p.run(ctx, s.Steps) }, options...)
	}

	key := pactum.Key{Scope: "test", Key: *s.Key, Request: s.Request}
	work := func(ctx context.Context) (string, error) { return s.Text, p.run(ctx, s.Steps) }
	result, err := pactum.RunWithKey(ctx, &client, key, work, options...)
	if err == nil {
		p.note(result)
	}
	return err
}

func (p program) begin(ctx context.Context, s step) error {
	return p.databases[s.DB].transaction(ctx, s.ReadOnly, func(tx database) error {
		p.databases = maps.Clone(p.databases)
		p.databases[s.DB] = tx
		return p.run(ctx, s.Steps)
	})
}

func (p program) connection(ctx context.Context, s step) error {
	conn := must(sqlOf(p.databases[s.DB]).Conn(ctx))
	defer conn.Close()
	p.databases = maps.Clone(p.databases)
	p.databases[s.DB] = withSQL{conn, "pgx"}
	return p.run(ctx, s.Steps)
}

func check(response *http.Response, err error) error {
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusBadRequest {
		return errors.New(response.Status)
	}
	return nil
}

func byHand(ctx context.Context, first, second string) error {
	const enter, finish = "SELECT pactum.enter($1)", "SELECT pactum.finish($1)"
	return pools["orders"].transaction(ctx, false, func(orders database) error {
		joining := "context=" + must(orders.text(ctx, enter, ""))
		must(0, orders.exec(ctx, first))

		var branches string
		must(0, pools["stock"].transaction(ctx, false, func(stock database) (err error) {
			must(stock.text(ctx, enter, joining))
			must(0, stock.exec(ctx, second))
			branches, err = stock.text(ctx, finish, "")
			return err
		}))
		_, err := orders.text(ctx, finish, branches)
		return err
	})
}
