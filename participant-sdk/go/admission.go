package pactum

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// A pool is calm when its transactions have asked for no other pool for this long.
	calmAfter = time.Second
	// How often a waiting transaction looks whether a pool has become calm.
	calmPoll = 100 * time.Millisecond
)

// admission decides when a transaction may take a connection, so that transactions never exhaust the pools in a
// circle. docs/reference/clients.md explains the rules, under "Pools".
type admission struct {
	mu    sync.Mutex
	pools map[pool]*usage
	// further has the requests of transactions that already hold a connection. They come before new transactions.
	further []*request
}

// admitted serves all clients, because a block can use the handles of any client.
var admitted = admission{pools: map[pool]*usage{}}

// ticket lists the pools from which one transaction may take a connection, in the order of their first use.
type ticket struct{ pools []*usage }

// usage has the transactions that hold a connection of one pool, and the new ones that wait for it.
type usage struct {
	size     int
	holders  []*ticket
	starters int // How many of the holders have begun in this pool.
	queue    []*request
	leadsTo  map[*usage]bool // The other pools that its finished starters have used.
	calmFrom time.Time
}

type request struct {
	ticket  *ticket
	pool    *usage
	granted chan struct{}
}

func (u *usage) isCalm() bool { return u.starters > 0 && time.Now().After(u.calmFrom) }

// wait returns when the ticket's transaction may take a connection from the pool.
func (a *admission) wait(ctx context.Context, t *ticket, p pool) error {
	size := p.limit()
	if size < 2 {
		return nil
	}

	r := a.enqueue(t, p, size)
	for {
		select {
		case <-r.granted:
			return nil
		case <-time.After(calmPoll):
			a.update(func() {})
		case <-ctx.Done():
			a.update(func() { a.withdraw(r) })
			return ctx.Err()
		}
	}
}

func (a *admission) enqueue(t *ticket, p pool, size int) (r *request) {
	a.update(func() {
		if a.pools[p] == nil {
			a.pools[p] = &usage{leadsTo: map[*usage]bool{}}
		}
		r = &request{t, a.pools[p], make(chan struct{})}
		r.pool.size = size

		if len(t.pools) == 0 {
			r.pool.queue = append(r.pool.queue, r)
			return
		}
		t.pools[0].calmFrom = time.Now().Add(calmAfter)
		a.further = append(a.further, r)
	})
	return r
}

func (a *admission) withdraw(r *request) {
	a.further, r.pool.queue = without(a.further, r), without(r.pool.queue, r)
}

func (a *admission) release(t *ticket) {
	a.update(func() {
		for i, u := range t.pools {
			u.holders = without(u.holders, t)
			if i == 0 {
				u.starters--
			} else {
				t.pools[0].leadsTo[u] = true
			}
		}
		t.pools = nil
	})
}

// forget drops what is known about a pool that was closed.
func (a *admission) forget(p pool) { a.update(func() { delete(a.pools, p) }) }

// update makes a change, and then grants the requests that have become possible.
func (a *admission) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()

	for r := a.next(); r != nil; r = a.next() {
		a.withdraw(r)
		if len(r.ticket.pools) == 0 {
			if r.pool.starters++; r.pool.starters == 1 {
				r.pool.calmFrom = time.Now().Add(calmAfter)
			}
		}
		r.ticket.pools, r.pool.holders = append(r.ticket.pools, r.pool), append(r.pool.holders, r.ticket)
		close(r.granted)
	}
}

func (a *admission) next() *request {
	var firsts []*request
	for _, u := range a.pools {
		if len(u.queue) > 0 {
			firsts = append(firsts, u.queue[0])
		}
	}
	slices.SortFunc(firsts, func(r, other *request) int { return cmp.Compare(r.pool.starters, other.pool.starters) })

	for _, r := range slices.Concat(a.further, firsts) {
		if a.leavesWayOut(r) && (len(r.ticket.pools) > 0 || a.hasRoomForStarter(r.pool)) {
			return r
		}
	}
	return nil
}

// leavesWayOut reports whether the pool has a connection, and some transaction would still hold one of each full pool.
func (a *admission) leavesWayOut(r *request) bool {
	if free := r.pool.size - len(r.pool.holders); free != 1 {
		return free > 0
	}
	holdsAllFull := func(t *ticket) bool {
		for _, u := range a.pools {
			if len(u.holders) >= u.size && !slices.Contains(t.pools, u) {
				return false
			}
		}
		return true
	}
	return holdsAllFull(r.ticket) || slices.ContainsFunc(r.pool.holders, holdsAllFull)
}

// hasRoomForStarter reports whether a new transaction fits in beside those that may still ask for the pool.
func (a *admission) hasRoomForStarter(wanted *usage) bool {
	counted, keptBack, limit := len(wanted.holders)+1, 0, wanted.size
	for _, u := range a.pools {
		if u == wanted || u.starters == 0 || len(u.leadsTo) > 0 && !u.leadsTo[wanted] {
			continue
		}
		limit = max(limit, u.size)
		for _, t := range u.holders {
			switch {
			case t.pools[0] != u || slices.Contains(t.pools, wanted):
			case u.isCalm() || wanted.isCalm():
				keptBack = 1
			default:
				counted++
			}
		}
	}
	return counted+keptBack <= limit
}

func without[T comparable](list []T, item T) []T {
	return slices.DeleteFunc(list, func(each T) bool { return each == item })
}
