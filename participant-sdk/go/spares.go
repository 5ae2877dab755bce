package pactum

import (
	"context"
	"maps"
	"sync"
	"time"
)

// A transaction waits in the application's pools. But once the process has used pools in a circle, a transaction's
// later connections come from spare pools. docs/reference/clients.md explains the rule, under "Pools".

const spareIdleTime = 10 * time.Second

// order records that a transaction has asked for the pool next while it held a connection of the pool held.
type order struct{ held, next pool }

var (
	sparesMu sync.Mutex
	orders   = map[order]bool{}
	spares   = map[pool]pool{}
	// hasCircle is cancelled once the orders form a circle, which wakes the transactions that wait in a pool.
	hasCircle, closeCircle = context.WithCancel(context.Background())
)

// laterPool stands for a pool if the transaction holds a connection already.
type laterPool struct{ pool }

func later(held []*branch, next pool) pool {
	sparesMu.Lock()
	defer sparesMu.Unlock()
	for _, br := range held {
		if key := (order{br.pool, next}); !orders[key] && hasCircle.Err() == nil {
			if orders[key] = true; leadsTo(next, br.pool, map[pool]bool{}) {
				closeCircle()
			}
		}
	}
	return laterPool{next}
}

func leadsTo(from, goal pool, seen map[pool]bool) bool {
	seen[from] = true
	for o := range orders {
		if o.held == from && !seen[o.next] && leadsTo(o.next, goal, seen) {
			return true
		}
	}
	return from == goal
}

func (p laterPool) acquire(ctx context.Context) (connection, error) {
	if hasCircle.Err() == nil {
		waiting, stop := context.WithCancel(ctx)
		defer stop()
		defer context.AfterFunc(hasCircle, stop)()
		if conn, err := p.pool.acquire(waiting); err == nil || hasCircle.Err() == nil {
			return conn, err
		}
	}
	if conn, err := p.spare().acquire(ctx); err == nil {
		return conn, nil
	}
	// The server may have room only for the connections of the pool.
	return p.pool.acquire(ctx)
}

func (p laterPool) spare() pool {
	sparesMu.Lock()
	defer sparesMu.Unlock()
	if spares[p.pool] == nil {
		spares[p.pool] = p.newSpare()
	}
	return spares[p.pool]
}

// size includes the spare connections, since a deploy closes those too.
func (p laterPool) size() int {
	if hasCircle.Err() == nil {
		return p.pool.size()
	}
	return p.pool.size() + p.spare().size()
}

// closeSpare closes the spare of a pool that is closed, and forgets both.
func closeSpare(p pool) {
	sparesMu.Lock()
	defer sparesMu.Unlock()
	maps.DeleteFunc(orders, func(o order, _ bool) bool { return o.held == p || o.next == p })
	if spare, ok := spares[p]; ok {
		delete(spares, p)
		go spare.close()
	}
}
