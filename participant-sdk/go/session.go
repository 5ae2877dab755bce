package pactum

import "regexp"

// sessionStatement matches a text that may leave a setting or a lock in its session.
var sessionStatement = regexp.MustCompile(
	`(?i)(?:^|;|\*/)\s*(?:use\s|set\s+(local\b|transaction\b|constraints\b)?)|set_config[^;]*\bfalse\b|(?:advisory|get)_lock`)

// session is a Conn of a handle, from its first statement in a block that has left something in the session. Without
// Pactum it would have a connection of its own, so the block's other statements must not see its settings.
type session struct {
	block         *block
	conn          *sqlConnection // It is nil until the first statement has started.
	outer, helper string
}

// sessionFor returns a new session if the query needs one, and otherwise nil.
func (b *block) sessionFor(query string) *session {
	for _, found := range sessionStatement.FindAllStringSubmatch(query, -1) {
		if found[1] == "" {
			t := b.transaction
			t.mu.Lock()
			defer t.mu.Unlock()
			return &session{block: b, outer: b.helper, helper: innerHelper(b.helper, t.newName("c"))}
		}
	}
	return nil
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
