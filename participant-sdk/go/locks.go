package pactum

import (
	"fmt"
	"regexp"
	"slices"
)

var lockingStatement = regexp.MustCompile(
	`(?i)\bfor\s+(?:update|share|no\s+key|key)\b|advisory_xact_lock|(?:^|;|\*/)\s*lock\s`)

// locker is a nested block that has taken locks, or has made settings for its session.
type locker struct {
	block     *block
	goroutine int64
}

// waitForLockers lets such blocks of different goroutines take turns. They share one connection, on which no lock would
// keep them apart.
func (s *statement) waitForLockers(query string) error {
	b, br := s.block, s.branch
	if b.parent == nil || !lockingStatement.MatchString(query) && !leavesSomethingInSession(query) {
		return nil
	}
	own := locker{b, goroutineID()}
	for !slices.Contains(br.lockers, own) {
		br.lockers = slices.DeleteFunc(br.lockers, func(each locker) bool { return each.block.hasEnded })
		place := slices.IndexFunc(br.lockers, func(each locker) bool {
			return each.goroutine != own.goroutine && !b.isWithin(each.block) && !each.block.isWithin(b)
		})
		if place < 0 {
			br.lockers = append(br.lockers, own)
		} else if err := s.waitFor(br.lockers[place].block.ended, "another Tx of this block has locks"); err != nil {
			return err
		}
	}
	return nil
}

// waitFor gives up the transaction's mutex until the channel is closed.
func (s *statement) waitFor(ended <-chan struct{}, reason string) error {
	t := s.block.transaction
	t.mu.Unlock()
	select {
	case <-ended:
	case <-s.ctx.Done():
	}
	t.mu.Lock()

	if err := s.block.refusal(); err != nil {
		return err
	}
	if s.ctx.Err() != nil {
		return fmt.Errorf("%s: %w", reason, s.ctx.Err())
	}
	return nil
}
