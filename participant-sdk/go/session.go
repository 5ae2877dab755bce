package pactum

import (
	"regexp"
	"slices"
)

// sessionStatement matches a text that may leave a setting or a lock in its session.
var sessionStatement = regexp.MustCompile(
	`(?i)(?:^|;|\*/)\s*(?:use\s|(?:re)?set\s+(local\b|transaction\b|constraints\b)?)|set_config[^;]*\bfalse\b|(?:advisory|get)_lock`)

// session is a Conn of a handle, from its first statement in a block that has left something in the session. Without
// Pactum it would have a connection of its own, so the block's other statements must not see its settings.
type session struct {
	block         *block
	conn          *sqlConnection // It is nil until the first statement has started.
	outer, helper string
}

func leavesSomethingInSession(query string) bool {
	return slices.ContainsFunc(sessionStatement.FindAllStringSubmatch(query, -1), func(found []string) bool {
		return found[1] == ""
	})
}

// newSession returns a session whose helper is of the given kind: see newName.
func (b *block) newSession(kind string) *session {
	t := b.transaction
	t.mu.Lock()
	defer t.mu.Unlock()
	return &session{block: b, outer: b.helper, helper: innerHelper(b.helper, t.newName(kind))}
}

// helperIn returns the helper for a statement of this block. The session may be nil.
func (s *session) helperIn(b *block) string {
	if s == nil {
		return b.helper
	}
	return s.helper
}

// close passes the settings that are left to the block, as they would pass to the pool's next user. After a failure,
// the application could not undo them, so the connection does not return to its pool.
func (s *session) close() {
	if s == nil || s.conn == nil {
		return
	}
	t := s.block.transaction
	t.mu.Lock()
	defer t.mu.Unlock()

	if s.block.refusal() == nil {
		s.conn.sessions.Add(-1)
		if s.block.helper == s.outer {
			s.block.helper = s.helper
		}
	}
}
