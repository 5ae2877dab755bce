package pactum

import (
	"context"
	"slices"
	"sync"
	"time"
)

// A transaction waits in the application's pools. It gets a spare connection only if that pool is full, and the open
// transactions use their pools in a circle. docs/reference/clients.md explains the rule, under "Pools".

// lookAgain is how often a waiting transaction looks for a circle. A pool does not announce that it has become full.
const lookAgain = 10 * time.Millisecond

var (
	sparesMu sync.Mutex
	// routes has the pools of each open transaction with several, in the order in which it has asked for them.
	routes = map[*transaction][]pool{}
	spares = map[pool]*spare{}
)

// spare is a copy of a pool without a limit. It is closed when its last user ends.
type spare struct {
	of, pool pool
	users    int
}

// laterPool stands for a pool if the transaction holds a connection already.
type laterPool struct {
	pool
	user *transaction
	held []pool
}

func (t *transaction) later(next pool) pool {
	var held []pool
	for _, br := range t.branches {
		held = append(held, br.pool)
	}
	sparesMu.Lock()
	defer sparesMu.Unlock()
	routes[t] = append(slices.Clip(held), next)
	return laterPool{next, t, held}
}

func (p laterPool) needsSpare() bool {
	if !p.isFull() {
		return false
	}
	sparesMu.Lock()
	defer sparesMu.Unlock()
	reached := []pool{p.pool}
	for i := 0; i < len(reached); i++ {
		for _, route := range routes {
			if place := slices.Index(route, reached[i]); place >= 0 {
				isKnown := func(each pool) bool { return slices.Contains(reached, each) }
				reached = append(reached, slices.DeleteFunc(slices.Clone(route[place:]), isKnown)...)
			}
		}
	}
	return slices.ContainsFunc(p.held, func(each pool) bool { return slices.Contains(reached, each) })
}

func (p laterPool) acquire(ctx context.Context) (connection, error) {
	if !p.needsSpare() {
		waiting, stop := context.WithCancel(ctx)
		defer stop()
		p.stopInCircle(waiting, stop)
		if conn, err := p.pool.acquire(waiting); err == nil || waiting.Err() == nil || ctx.Err() != nil {
			return conn, err
		}
	}
	// If no spare can be opened, the server may have room only for the connections of the pool, or it may be restarting.
	for spare, pause := p.spare(), time.Second; ; pause *= 2 {
		if conn, err := spare.acquire(ctx); err == nil {
			return conn, nil
		}
		waiting, stop := context.WithTimeout(ctx, pause)
		conn, err := p.pool.acquire(waiting)
		isFinal := err == nil || waiting.Err() == nil || ctx.Err() != nil
		stop()
		if isFinal {
			return conn, err
		}
	}
}

// stopInCircle ends the wait once the transaction needs a spare connection.
func (p laterPool) stopInCircle(waiting context.Context, stop func()) {
	time.AfterFunc(lookAgain, func() {
		switch {
		case waiting.Err() != nil:
		case p.needsSpare():
			stop()
		default:
			p.stopInCircle(waiting, stop)
		}
	})
}

func (p laterPool) spare() pool {
	sparesMu.Lock()
	defer sparesMu.Unlock()
	if spares[p.pool] == nil {
		spares[p.pool] = &spare{of: p.pool, pool: p.newSpare()}
	}
	found := spares[p.pool]
	found.users++
	p.user.spares = append(p.user.spares, found)
	return found.pool
}

// size includes the spare connections, since a deploy closes those too.
func (p laterPool) size() int {
	sparesMu.Lock()
	defer sparesMu.Unlock()
	if found := spares[p.pool]; found != nil {
		return p.pool.size() + found.pool.size()
	}
	return p.pool.size()
}

// leavePools follows when the transaction has given back all its connections.
func (t *transaction) leavePools() {
	sparesMu.Lock()
	defer sparesMu.Unlock()
	delete(routes, t)
	for _, used := range t.spares {
		if used.users--; used.users == 0 {
			delete(spares, used.of)
			go used.pool.close()
		}
	}
	t.spares = nil
}
