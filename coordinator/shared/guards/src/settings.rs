//! Tells whether a transaction may have made a setting that outlasts it.
//!
//! For such a setting, a PREPARE counts as a commit, so the session of a prepared branch that then aborts must be closed. The
//! server does not list all settings, so they cannot be compared. A session may stay only if neither the transaction's texts nor
//! the database's own code can make one.

use crate::lexer::{Syntax, read};

/// A query that returns a row if the database's own code may make such a setting. It finds too much rather than too little.
///
/// That code is a function whose source has the words for it or runs other SQL, a volatile function whose source cannot be read, or a
/// call of `set_config` (OID 2078) in a view, rule, default, constraint, policy or trigger. Pactum's own functions make no setting.
pub const HAS_SETTER: &str = "\
SELECT 1 FROM pg_catalog.pg_proc JOIN pg_catalog.pg_language ON pg_language.oid = prolang \
 WHERE pg_proc.oid >= 16384 AND pronamespace::regnamespace::text NOT IN ('pactum', 'pactum_participant') \
   AND CASE WHEN lanname NOT IN ('sql', 'plpgsql') THEN provolatile = 'v' \
       ELSE regexp_replace(coalesce(pg_get_function_sqlbody(pg_proc.oid), prosrc), \
                'update[[:space:]]+([^[:space:];]+[[:space:]]+){0,4}?set[[:space:]]', '', 'gi') \
                ~* 'set_config|[[:<:]]execute[[:>:]]|[[:<:]](re)?set[[:space:]]+(?![[:space:]]|local[[:>:]]|constraints[[:>:]])' \
            OR prosrc ~* 'pg_settings' END \
 UNION ALL SELECT 1 FROM ( \
    SELECT oid, ev_action::text FROM pg_catalog.pg_rewrite \
     UNION ALL SELECT oid, adbin::text FROM pg_catalog.pg_attrdef \
     UNION ALL SELECT oid, conbin::text FROM pg_catalog.pg_constraint \
     UNION ALL SELECT oid, concat(polqual, polwithcheck) FROM pg_catalog.pg_policy \
     UNION ALL SELECT oid, tgqual::text FROM pg_catalog.pg_trigger) AS stored (oid, tree) \
 WHERE oid >= 16384 AND strpos(tree, ':funcid 2078 ') > 0 LIMIT 1";

/// Whether a text may make such a setting by itself.
pub fn may_set(text: &[u8]) -> bool {
    // The session's syntax matters only for a backslash.
    let may_set = |syntax| read(text, syntax).may_set;
    may_set(Syntax::default()) || text.contains(&b'\\') && Syntax::all().any(may_set)
}
