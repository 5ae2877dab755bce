package pactum

import (
	"bytes"
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"github.com/petermattis/goid"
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

// goroutineID tells goroutines apart. Go itself shows this number only in a stack trace, which costs more than a query.
func goroutineID() int64 { return goid.Get() }

// A new version of Go may keep the number where goid does not look. Correct programs would then be refused.
func init() {
	if !bytes.HasPrefix(debug.Stack(), fmt.Appendf(nil, "goroutine %d ", goroutineID())) {
		panic("pactum: update github.com/petermattis/goid, which does not support " + runtime.Version())
	}
}
