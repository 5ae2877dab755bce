package pactum

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
)

// A context says where work belongs, but it cannot show that a block has passed the wrong one. So each block notes the
// goroutine that runs it. That note serves only to refuse such work, and never routes a statement.

var (
	running      sync.Map // From the id of a goroutine to its innermost transaction.
	runningCount atomic.Int64
)

// noteGoroutine notes that this goroutine runs the transaction, until the returned function is called.
func (t *transaction) noteGoroutine() (undo func()) {
	id := goroutineID()
	outer, isNested := running.Swap(id, t)
	runningCount.Add(1)

	return func() {
		runningCount.Add(-1)
		if isNested {
			running.Store(id, outer)
		} else {
			running.Delete(id)
		}
	}
}

// transactionOfGoroutine returns the transaction whose block this goroutine runs, or nil.
func transactionOfGoroutine() *transaction {
	if runningCount.Load() == 0 {
		return nil
	}
	value, _ := running.Load(goroutineID())
	t, _ := value.(*transaction)
	return t
}

// goroutineID reads the heading of a stack trace, since Go has no other way to tell goroutines apart.
func goroutineID() (id uint64) {
	heading := make([]byte, 32)
	if _, err := fmt.Sscanf(string(heading[:runtime.Stack(heading, false)]), "goroutine %d", &id); err != nil {
		panic("pactum: this module does not support " + runtime.Version() + ", whose stack traces name no goroutine")
	}
	return id
}
