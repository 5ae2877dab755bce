package pactum

import (
	"context"
	"reflect"
	"runtime"
	"strings"
	"sync/atomic"
)

// A context cannot show that the application has passed the wrong one. The goroutine's call stack can.

var (
	runningBlocks atomic.Int64
	blockFrame    = runtime.FuncForPC(reflect.ValueOf(callBlock).Pointer()).Name()
)

// callBlock marks the start of a block on the call stack.
//
//go:noinline
func callBlock(ctx context.Context, work func(context.Context) error) error {
	runningBlocks.Add(1)
	defer runningBlocks.Add(-1)
	return work(ctx)
}

// inspectStack reports whether this goroutine runs a block, and how many HTTP handlers it has entered in that block.
func inspectStack() (isInBlock bool, handlers int) {
	if runningBlocks.Load() == 0 {
		return false, 0
	}

	var counters [64]uintptr
	for skip := 0; ; skip += len(counters) {
		count := runtime.Callers(skip, counters[:])
		for _, counter := range counters[:count] {
			// The counter is a return address, so the call is just before it.
			switch name := runtime.FuncForPC(counter - 1).Name(); {
			case name == blockFrame:
				return true, handlers
			case strings.HasSuffix(name, ".ServeHTTP"):
				handlers++
			}
		}
		if count < len(counters) {
			return false, 0
		}
	}
}
