package pactum

import (
	"runtime/pprof"
	"sync"
	"unsafe"
)

// A new goroutine inherits the profiler's labels of its parent, and nothing else. So these labels show that a block has
// started a goroutine, even if that goroutine lacks the block's context. They serve only to refuse such work.

// labelled maps the labels of each running transaction to that transaction.
var labelled sync.Map

// The runtime promises to keep these two functions: see go.dev/issue/67401.

//go:linkname currentLabels runtime/pprof.runtime_getProfLabel
func currentLabels() unsafe.Pointer

//go:linkname setLabels runtime/pprof.runtime_setProfLabel
func setLabels(unsafe.Pointer)

// labelGoroutine marks this goroutine and those that it starts, until the returned function is called.
func (t *transaction) labelGoroutine() (undo func()) {
	before := currentLabels()
	pprof.SetGoroutineLabels(pprof.WithLabels(t.ctx, pprof.Labels("pactum", t.name)))
	labels := currentLabels()
	labelled.Store(labels, t)

	return func() {
		labelled.Delete(labels)
		setLabels(before)
	}
}

// transactionOfGoroutine returns the running transaction that this goroutine works for, if that is known.
func transactionOfGoroutine() *transaction {
	value, _ := labelled.Load(currentLabels())
	t, _ := value.(*transaction)
	return t
}
