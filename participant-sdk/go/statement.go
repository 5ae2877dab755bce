package pactum

import (
	"context"
	"slices"
	"sync"
)

// branch is a transaction's connection to one database.
type branch struct {
	pool        pool
	conn        connection
	running     *statement
	isAtGateway bool // Only tests have other branches: see [WithoutGateway].
	needsTurn   bool
	hadError    bool   // Whether PostgreSQL has refused one of its statements.
	exposedBy   *block // The last Tx that gave out the driver's connection, on which the application can work unseen.
	lockers     []locker
	savepoints  []*block
	helper      string // The helper whose settings the connection has.

	sqlSavepoints map[string]*sqlSavepoint
}

// statement is a running statement. It has exclusive use of its branch's connection until its results are read.
type statement struct {
	ctx    context.Context
	cancel context.CancelFunc
	block  *block
	branch *branch
	ended  chan struct{}

	// answered is closed once the statement no longer waits for the server, apart from further rows.
	answered   chan struct{}
	noteAnswer func()
}

// connect returns the transaction's branch in the pool's database, and opens it if necessary.
func (b *block) connect(ctx context.Context, p pool) (*branch, error) {
	b.transaction.mu.Lock()
	defer b.transaction.mu.Unlock()

	if err := b.refusal(); err != nil {
		return nil, err
	}
	return b.transaction.branchIn(ctx, p)
}

// start reserves the transaction's connection to the pool's database for one statement of the application. If the
// transaction has not used that database yet, start first opens a connection and a local transaction there.
// The statement may belong to the session of a Conn.
func (b *block) start(ctx context.Context, p pool, query string, on *session) (*statement, error) {
	t := b.transaction
	t.mu.Lock()
	defer t.mu.Unlock()

	if err := b.refusal(); err != nil {
		return nil, err
	}
	br, err := t.branchIn(ctx, p)
	if err != nil {
		return nil, err
	}

	b.unfinished++
	s := &statement{block: b, branch: br, ended: make(chan struct{}), answered: make(chan struct{})}
	s.noteAnswer = sync.OnceFunc(func() { close(s.answered) })
	s.ctx, s.cancel = t.bounded(ctx)
	if err := s.prepare(query, on); err != nil {
		s.cancel()
		return nil, t.fail(err)
	}
	b.countStep()
	br.running = s
	return s, nil
}

func (s *statement) prepare(query string, on *session) error {
	t, br := s.block.transaction, s.branch
	if err := s.waitForLockers(query); err != nil {
		return err
	}
	for br.running != nil {
		if err := s.waitFor(br.running.ended, "an earlier statement in this database runs, or has open rows"); err != nil {
			return err
		}
	}
	if br.exposedBy != nil && !br.exposedBy.hasEnded && !s.block.isWithin(br.exposedBy) {
		return errExposed
	}
	if on != nil && leavesSomethingInSession(query) {
		for b := s.block; b != nil && !on.block.isWithin(b); b = b.parent {
			b.hasChangedSession = true
		}
	}

	if err := br.checkOpen(s.ctx); err != nil {
		return err
	}
	if err := t.followShared(); err != nil {
		return err
	}

	// pactum.turn() waits until this database shows all commits that the transaction may have seen elsewhere. Call it
	// after work in another database or service (needsTurn). Also call it while another database has open rows, since
	// reading them can take new locks.
	othersRun := slices.ContainsFunc(t.branches, func(other *branch) bool {
		return other.running != nil || other != br && other.exposedBy != nil
	})
	if (br.needsTurn || othersRun) && br.isAtGateway {
		if _, err := br.conn.text(s.ctx, "SELECT pactum.turn()"); err != nil {
			return err
		}
		br.needsTurn = false
	}
	for _, mark := range br.sqlSavepoints {
		mark.isShared = mark.isShared || !s.block.isWithin(mark.block)
	}
	return s.block.enter(s.ctx, br, on.helperIn(s.block))
}

// checkOpen returns an error if the local transaction has ended, since a statement would then commit alone.
func (br *branch) checkOpen(ctx context.Context) error {
	switch status := br.conn.status(); {
	case status == statusIdle:
		return errBranchEnded
	case status == statusUnknown && br.isAtGateway:
		// SAVEPOINT fails outside of a transaction. 25P02 means a failed transaction, which ROLLBACK TO can still save.
		if err := br.conn.exec(ctx, "SAVEPOINT pactum; RELEASE pactum"); !hasState(err, "25P02") {
			return err
		}
	}
	return nil
}

// end releases the branch's connection for the next statement, and returns err unchanged. It is safe to call end twice,
// and on the nil statement that is used outside of a block.
func (s *statement) end(err error) error {
	if s == nil {
		return err
	}
	s.noteAnswer()
	t := s.block.transaction
	t.mu.Lock()
	defer t.mu.Unlock()

	if s.branch.running == s {
		s.branch.running = nil
		s.branch.hadError = s.branch.hadError || hasState(err, "")
		s.block.unfinished--
		s.cancel()
		close(s.ended)
		t.requireTurns(s.branch)
		cause := err
		if c, isSQL := s.branch.conn.(*sqlConnection); isSQL {
			cause = c.withState(err)
		}
		if isConflict(cause) {
			t.fail(cause)
		}
		t.followShared()
	}
	return err
}

// opened says that the application now reads the statement's results, or supplies its rows. The statement may be nil.
func (s *statement) opened() *statement {
	if s != nil {
		s.noteAnswer()
	}
	return s
}

func (t *transaction) requireTurns(except *branch) {
	for _, br := range t.branches {
		br.needsTurn = br.needsTurn || br != except
	}
}
