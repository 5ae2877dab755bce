package pactum

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// firstWait is the time limit for statements in a transaction for which no timeout was set. It applies only until the
// gateway has reported its default timeout.
const firstWait = 30 * time.Second

// contextForm matches the text by which services pass on a transaction (the header pactum-context). It captures the
// transaction's id and the milliseconds until its deadline.
var contextForm = regexp.MustCompile(`^([0-9a-f]{32}-[0-9a-f]{32})-([0-9]{1,7})$`)

// transaction is one attempt to run an outermost call of Run or Join. Each retry gets a new transaction.
type transaction struct {
	settings
	client    *Client
	isJoined  bool
	hasCaller bool // It differs from isJoined only in tests, whose requests may name no transaction.
	mayBypass bool // Whether the switch for tests lets it use databases that are not behind a gateway.

	// mu guards the fields below, and all blocks and branches. It is held while this package runs its own statements,
	// but not while the application's statements run.
	mu          sync.Mutex
	ctx         context.Context
	id          string
	deadline    time.Time
	outermost   *block
	branches    []*branch // The first is the root, whose COMMIT commits all, unless the transaction is joined.
	local       *branch   // The root, until it has called pactum.enter: see local.go.
	isShared    bool      // Whether others may have joined the transaction's context.
	hasBypassed bool
	hooks       []hook
	enlisted    []string
	names       int
	spares      []*spare
	abortSent   string // The first pactum-aborted header that a called service has sent.
	finished    string // The last answer of pactum.finish: the receipt, if any, or the branches of a joined transaction.
	lostAnswer  error
}

func (t *transaction) run(ctx context.Context, work func(context.Context) error) error {
	if !t.isJoined && t.timeout != 0 {
		t.deadline = time.Now().Add(t.timeout)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.ctx, t.outermost = ctx, &block{transaction: t}
	defer t.noteGoroutine()()
	return t.outermost.run(ctx, work)
}

// bounded returns a context that is cancelled at the transaction's deadline.
func (t *transaction) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithDeadline(ctx, cmp.Or(t.deadline, time.Now().Add(firstWait)))
}

func (t *transaction) fail(cause error) error { return t.outermost.fail(cause) }

func (t *transaction) lockAndFail(cause error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.fail(cause)
}

// hadConflict reports whether the transaction has failed because of a conflict, even if the application's function has
// returned a different error.
func (t *transaction) hadConflict(err error) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return isConflict(err) || isConflict(t.outermost.failure)
}

func (t *transaction) adopt(text string) error {
	fields := contextForm.FindStringSubmatch(text)
	if fields == nil {
		return ErrInvalidContext
	}
	left, err := time.ParseDuration(fields[2] + "ms")
	t.id, t.deadline = fields[1], cmp.Or(t.deadline, time.Now().Add(left))
	return err
}

func (t *transaction) contextText() string {
	return fmt.Sprintf("%s-%d", t.id, max(1, time.Until(t.deadline).Milliseconds()))
}

func (t *transaction) enterOptions() string {
	options := url.Values{}
	if t.declinesWait {
		options.Set("waiting_rule", "off")
	}
	if t.traceparent != "" {
		options.Set("traceparent", t.traceparent)
	}
	if t.id != "" && !t.hasCaller {
		options.Set("commit", "with_root")
	}
	if t.id != "" {
		options.Set("context", t.contextText())
		return options.Encode()
	}
	if t.isSeparate {
		options.Set("branches", "separate")
	}
	if t.name != "" {
		options.Set("name", t.name)
	}
	if t.timeout != 0 {
		options.Set("timeout_ms", strconv.FormatInt(t.timeout.Milliseconds(), 10))
	}
	return options.Encode()
}

// branchIn returns the transaction's branch (its connection and local transaction) in the pool's database, and opens
// that branch at the first use.
func (t *transaction) branchIn(ctx context.Context, p pool) (*branch, error) {
	for _, open := range t.branches {
		if open.pool == p {
			return open, nil
		}
	}
	if err := t.share(ctx); err != nil {
		return nil, err
	}
	// Without a deadline yet, the transaction waits for the pool as long as it would without Pactum.
	if !t.deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = t.bounded(ctx)
		defer cancel()
	}

	_, isFixture := p.(fixture)
	opened, source := &branch{pool: p, sqlSavepoints: map[string]*sqlSavepoint{}}, p
	if len(t.branches) > 0 && t.id != "" && !isFixture {
		source = t.later(p)
	}
	var isLocal bool
	conn, err := connect(ctx, source, func(conn connection) (err error) {
		ctx, cancel := t.bounded(ctx)
		defer cancel()
		if opened.isAtGateway, err = t.expectsGateway(ctx, p, conn); err != nil {
			return err
		}
		isLocal, err = t.begin(ctx, conn, opened.isAtGateway)
		return err
	})
	if isUnknownFunction(err) {
		err = fmt.Errorf("the pool leads to PostgreSQL itself, and not to a gateway (tests can call WithoutGateway): %w", err)
	}
	if hasState(err, "42000") {
		err = fmt.Errorf("the pool leads to MySQL itself, and not to a gateway (tests can call WithoutGateway): %w", err)
	}
	if err != nil {
		return nil, t.fail(err)
	}

	opened.conn, t.branches = conn, append(t.branches, opened)
	if isLocal {
		t.local = opened
	}
	if t.hasBypassed = t.hasBypassed || !opened.isAtGateway && !isFixture; t.hasBypassed && t.id != "" {
		return nil, t.fail(errMixed)
	}
	return opened, nil
}

// begin opens the transaction on one connection, and reports whether it is local there.
func (t *transaction) begin(ctx context.Context, conn connection, isAtGateway bool) (isLocal bool, err error) {
	var text string
	if isAtGateway && t.mayBeLocal() {
		conn.withPgx(func(conn *pgx.Conn) {
			isLocal = true
			text, err = beginLocal(ctx, conn, t.mode, t.enterOptions())
		})
	}
	// A gateway of the last release passes begin_local on to PostgreSQL. It can still run the block as a branch.
	if isUnknownFunction(err) {
		if isLocal, err = false, conn.rollBack(ctx); err != nil {
			return false, err
		}
	}
	if !isLocal {
		if err := conn.begin(ctx, t.mode, isAtGateway); err != nil || !isAtGateway {
			return false, err
		}
		text, err = conn.text(ctx, "SELECT pactum.enter($1)", t.enterOptions())
	}
	if err == nil && t.id == "" {
		err = t.adopt(text)
	}
	return isLocal, err
}

func (t *transaction) enterFirst(ctx context.Context) error {
	if len(t.client.pools) == 0 {
		return t.fail(errNoPool)
	}
	_, err := t.branchIn(ctx, t.client.pools[0])
	return err
}

func (t *transaction) commit(ctx context.Context) (err error) {
	if t.hasCaller && len(t.branches)+len(t.enlisted) == 0 {
		if err := t.enterFirst(ctx); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(t.branches, func(br *branch) bool { return br.hasFailedAlone(ctx) }) {
		return t.fail(errSwallowed)
	}

	if err := t.followShared(); err != nil {
		return err
	}
	if t.local != nil && ctx.Err() != nil {
		return t.fail(ctx.Err())
	}

	t.finished = strings.Join(t.enlisted, ",")
	root := slices.IndexFunc(t.branches, func(br *branch) bool { return br.isAtGateway })
	for i, br := range slices.Backward(t.branches) {
		if br.isAtGateway && br != t.local {
			if t.finished, err = br.conn.text(ctx, "SELECT pactum.finish($1)", t.finished); err != nil {
				return t.fail(err)
			}
		}
		if i == root && !t.hasCaller {
			err = t.commitRoot(ctx, br.conn)
		} else {
			err = br.conn.commit(ctx)
		}
		if err != nil {
			return t.fail(err)
		}
		// Another statement on this connection would keep the branch from committing with the root.
		defer br.conn.release()
		t.branches = t.branches[:i]
	}
	return nil
}

// commitRoot sends the COMMIT that commits the whole transaction. It ignores the cancellation of ctx, which could not
// stop the commit and would only lose its answer.
func (t *transaction) commitRoot(ctx context.Context, conn connection) error {
	ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), t.deadline.Add(cleanupTimeout))
	defer cancel()

	var err error
	switch {
	case t.local == nil:
		err = conn.commit(ctx)
	case conn.status() == statusIdle:
		return errBranchEnded
	case t.isShared || conn.status() == statusFailed:
		return errSwallowed
	default:
		err = conn.exec(ctx, localCommit)
	}
	if isDisconnect(err) || hasState(err, "57", "HY") {
		t.lostAnswer = err
	}
	return err
}

// close rolls back the branches that have not committed.
func (t *transaction) close() {
	for _, br := range slices.Backward(t.branches) {
		if br.running == nil {
			rollBackAndRelease(t.ctx, br.conn)
		} else {
			br.running.cancel()
			br.conn.discard()
		}
	}
	t.branches, t.local = nil, nil
	t.leavePools()
}
