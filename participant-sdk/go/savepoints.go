package pactum

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A nested block has a savepoint in each database that it uses. The statements for savepoints also tell the gateway to
// which helper's transaction the next ones belong. docs/reference/clients.md explains that, under "A helper's
// transaction".

// newName returns a name for a helper. The kind is "t" for a transaction, and "c" for a connection.
func (t *transaction) newName(kind string) string {
	t.names++
	return fmt.Sprint(kind, t.names)
}

func innerHelper(outer, name string) string { return strings.TrimPrefix(outer+"."+name, ".") }

func (br *branch) isMySQL() bool {
	c, isSQL := br.conn.(*sqlConnection)
	return isSQL && c.isMySQL
}

// execFor runs a statement, which may be empty, with the settings of this helper. MySQL has no local settings.
func (br *branch) execFor(ctx context.Context, helper, statement string) error {
	if helper != br.helper && br.isAtGateway && !br.isMySQL() {
		br.helper, statement = helper, "/*pactum_helper="+helper+"*/"+statement
	}
	if statement == "" {
		return nil
	}
	return br.conn.exec(ctx, statement)
}

// enter gets the branch ready for a statement of this block and helper.
func (b *block) enter(ctx context.Context, br *branch, helper string) error {
	// Only the end of its savepoint lets others write again. A read-only block loses nothing by that.
	isInTheWay := func(other *block) bool { return other.isReadOnly && !b.isWithin(other) }
	if place := slices.IndexFunc(br.savepoints, isInTheWay); place >= 0 {
		if err := br.releaseFrom(ctx, place); err != nil {
			return err
		}
	}
	if err := b.setSavepoints(ctx, br); err != nil {
		return err
	}
	return br.execFor(ctx, helper, "")
}

func (b *block) setSavepoints(ctx context.Context, br *branch) error {
	if b.parent == nil || slices.Contains(br.savepoints, b) {
		return nil
	}
	if err := b.parent.setSavepoints(ctx, br); err != nil {
		return err
	}
	br.savepoints = append(br.savepoints, b)
	err := br.execFor(ctx, b.helper, "SAVEPOINT "+b.savepoint)
	// A test's database may be SQLite, which lacks this mode.
	if err != nil || !b.isReadOnly || !br.isAtGateway && br.conn.status() == statusUnknown {
		return err
	}
	if br.isMySQL() {
		return errReadOnlyInMySQL
	}
	return br.conn.exec(ctx, "SET TRANSACTION READ ONLY")
}

// releaseFrom ends the savepoint at this place and all later ones.
func (br *branch) releaseFrom(ctx context.Context, place int) error {
	b := br.savepoints[place]
	br.savepoints = br.savepoints[:place]
	return br.execFor(ctx, b.parent.helper, "RELEASE SAVEPOINT "+b.savepoint)
}

// releaseSavepoints releases the savepoints of blocks that have ended. It keeps a savepoint while a later one is still
// in use, because RELEASE would remove both.
func (t *transaction) releaseSavepoints(ctx context.Context) {
	for _, br := range t.branches {
		kept := len(br.savepoints)
		for kept > 0 && br.savepoints[kept-1].hasEnded {
			kept--
		}
		if kept == len(br.savepoints) || br.running != nil {
			continue
		}
		if err := br.releaseFrom(ctx, kept); err != nil {
			t.fail(err)
		}
	}
}

var savepointStatement = regexp.MustCompile(
	`(?i)^\s*(rollback\s+(?:(?:work|transaction)\s+)?to\s+(?:savepoint\s+)?|savepoint\s+)\W?(\w+)`)

// sqlSavepoint is a savepoint that the application has sent as SQL, as GORM does for a transaction inside another.
type sqlSavepoint struct {
	block     *block
	goroutine int64
	step      int  // The transaction's number of steps when it was set.
	isShared  bool // Whether another block has used the branch since.
}

// afterExec ends a statement without rows. If that has rolled back to a savepoint, the hooks since then are dropped.
func (s *statement) afterExec(query string, err error) error {
	if s == nil || err != nil {
		return s.end(err)
	}
	s.noteAnswer()
	if found := savepointStatement.FindStringSubmatch(query); found != nil {
		err = s.noteSavepoint(strings.ToLower(found[1]), strings.ToLower(found[2]))
	}
	return s.end(err)
}

func (s *statement) noteSavepoint(verb, name string) error {
	t, br := s.block.transaction, s.branch
	t.mu.Lock()
	defer t.mu.Unlock()

	if !strings.HasPrefix(verb, "rollback") {
		br.sqlSavepoints[name] = &sqlSavepoint{block: s.block, goroutine: goroutineID(), step: t.outermost.steps}
		return nil
	}
	mark := br.sqlSavepoints[name]
	if mark == nil {
		return nil
	}
	isLater := func(h hook) bool { return h.step > mark.step }
	if mark.isShared || slices.ContainsFunc(t.hooks, func(h hook) bool { return isLater(h) && h.goroutine != mark.goroutine }) {
		return t.fail(errOverlap)
	}
	t.hooks = slices.DeleteFunc(t.hooks, isLater)
	return nil
}
