package pactum

import (
	"cmp"
	"context"
	"database/sql"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// pgxRouter routes the statements of a Pool or of its Tx. Inside Run or Join, it sends them to the transaction's
// connection to this database. Other statements go to the field outside.
type pgxRouter struct {
	binding
	pool    pgxPool
	outside pgxTarget
}

var localSetting = regexp.MustCompile(`(?i)\bset\s+local\b|\bset_config\b`)

type pgxTarget interface {
	Begin(context.Context) (pgx.Tx, error)
	Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
	Query(context.Context, string, ...any) (pgx.Rows, error)
	QueryRow(context.Context, string, ...any) pgx.Row
	SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
	CopyFrom(context.Context, pgx.Identifier, []string, pgx.CopyFromSource) (int64, error)
}

func (r *pgxRouter) start(ctx context.Context, queries ...string) (context.Context, pgxTarget, *statement, error) {
	b, err := r.route(ctx)
	if b == nil {
		return ctx, r.outside, nil, err
	}
	// Without Pactum, a batch on the pool is a transaction, with which its local settings end.
	var on *session
	if len(queries) > 1 && r.block == nil && slices.ContainsFunc(queries, localSetting.MatchString) {
		on = b.newSession("t")
	}
	s, err := b.start(ctx, r.pool, strings.Join(queries, ";"), on)
	if err != nil {
		return ctx, nil, nil, err
	}
	return s.ctx, s.branch.conn.(pgxConnection).conn, s, nil
}

// Exec runs a statement.
func (r *pgxRouter) Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error) {
	ctx, target, s, err := r.start(ctx, query)
	if err != nil {
		return pgconn.CommandTag{}, err
	}
	tag, err := target.Exec(ctx, query, args...)
	return tag, s.afterExec(query, err)
}

// Query runs a query. Inside a transaction, the next statement in this database waits until the rows are read or
// closed.
func (r *pgxRouter) Query(ctx context.Context, query string, args ...any) (pgx.Rows, error) {
	ctx, target, s, err := r.start(ctx, query)
	if err != nil {
		return refusedRows{err: err}, err
	}
	rows, err := target.Query(ctx, query, args...)
	if err != nil {
		return rows, s.end(err)
	}
	return pgxRows{rows, s.opened()}, nil
}

// QueryRow runs a query. Inside a transaction, the next statement in this database waits until Scan is called on the
// row.
func (r *pgxRouter) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	ctx, target, s, err := r.start(ctx, query)
	if err != nil {
		return refusedRows{err: err}
	}
	return pgxRow{target.QueryRow(ctx, query, args...), s.opened()}
}

// SendBatch sends a batch. Inside a transaction, the next statement in this database waits until the batch's results
// are closed.
func (r *pgxRouter) SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults {
	var queries []string
	for _, queued := range batch.QueuedQueries {
		queries = append(queries, queued.SQL)
	}
	ctx, target, s, err := r.start(ctx, queries...)
	if err != nil {
		return refusedBatch{err: err}
	}
	return &pgxBatch{BatchResults: target.SendBatch(ctx, batch), statement: s.opened()}
}

// CopyFrom inserts rows with COPY.
func (r *pgxRouter) CopyFrom(
	ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource,
) (int64, error) {
	ctx, target, s, err := r.start(ctx)
	if err != nil {
		return 0, err
	}
	s.opened()
	count, err := target.CopyFrom(ctx, table, columns, rows)
	return count, s.end(err)
}

// Begin begins a transaction in this database. Inside Run or Join, it sets a savepoint instead.
func (r *pgxRouter) Begin(ctx context.Context) (pgx.Tx, error) {
	return r.begin(ctx, pgx.TxOptions{}, r.outside.Begin)
}

var strictLevels = map[pgx.TxIsoLevel]sql.IsolationLevel{
	pgx.RepeatableRead: sql.LevelRepeatableRead,
	pgx.Serializable:   sql.LevelSerializable,
}

func (r *pgxRouter) begin(
	ctx context.Context, options pgx.TxOptions, beginLocal func(context.Context) (pgx.Tx, error),
) (pgx.Tx, error) {
	tx := &pgxTx{pgxRouter: *r}
	b, err := r.route(ctx)
	switch {
	case err != nil:
		return nil, err
	case b == nil:
		tx.localTx, err = beginLocal(ctx)
		tx.outside, tx.plain = tx.localTx, cmp.Or(r.plain, &plainTx{transactionOfGoroutine(), tx.execLocal})
	case options.BeginQuery != "", options.CommitQuery != "":
		err = errNestedMode
	default:
		// Connect now, because Conn cannot report an error later.
		if tx.branch, err = b.connect(ctx, r.pool); err == nil {
			mode := sql.TxOptions{Isolation: strictLevels[options.IsoLevel], ReadOnly: options.AccessMode == pgx.ReadOnly}
			tx.block, err = b.nest(mode, r.block != nil, nil)
		}
	}

	if err != nil {
		return nil, err
	}
	return tx, nil
}

type pgxTx struct {
	pgxRouter
	localTx pgx.Tx
	branch  *branch
}

func (tx *pgxTx) execLocal(ctx context.Context, query string) error {
	_, err := tx.localTx.Exec(ctx, query)
	return err
}

func (tx *pgxTx) Commit(ctx context.Context) error {
	if tx.plain != nil {
		return tx.localTx.Commit(ctx)
	}
	return asTxError(tx.block.end(ctx.Err()))
}

func (tx *pgxTx) Rollback(ctx context.Context) error {
	if tx.plain != nil {
		return tx.localTx.Rollback(ctx)
	}
	return asTxError(tx.block.cancel())
}

// asTxError converts ErrBlockEnded to pgx.ErrTxClosed, which callers expect from a deferred Rollback after a Commit.
func asTxError(err error) error {
	if err == ErrBlockEnded {
		return pgx.ErrTxClosed
	}
	return err
}

func (tx *pgxTx) Prepare(ctx context.Context, name, query string) (*pgconn.StatementDescription, error) {
	if tx.plain != nil {
		return tx.localTx.Prepare(ctx, name, query)
	}
	ctx, target, s, err := tx.start(ctx)
	if err != nil {
		return nil, err
	}
	description, err := target.(*pgx.Conn).Prepare(ctx, name, query)
	return description, s.end(err)
}

// Conn returns the driver's connection. In a block, statements on it belong to this Tx.
func (tx *pgxTx) Conn() *pgx.Conn {
	if tx.plain != nil {
		return tx.localTx.Conn()
	}

	t := tx.block.transaction
	t.mu.Lock()
	// A later pactum.enter could collide with the application's own statements on the connection.
	t.share(t.ctx)
	if holder := tx.branch.exposedBy; holder == nil || holder.hasEnded {
		tx.branch.exposedBy = tx.block
	}
	hasOwnRows := tx.branch.running != nil && tx.branch.running.block == tx.block
	t.mu.Unlock()

	// Set the savepoint and catch up, as for a statement. After an error the block cannot commit, and reports why.
	if !hasOwnRows {
		s, err := tx.block.start(t.ctx, tx.pool, "", nil)
		s.end(err)
	}
	return tx.branch.conn.(pgxConnection).conn
}

// LargeObjects returns large objects that send their statements through this Tx. pgx has no constructor for them.
func (tx *pgxTx) LargeObjects() (objects pgx.LargeObjects) {
	*privateField[pgx.Tx](&objects, "tx") = tx
	return objects
}
