//! The statements with which the gateway keeps the settings and locks of a helper's transaction. `protocol/helpers.rs` says when.

use crate::link::Link;
use crate::protocol::{Chore, LOCAL, Protocol as _, Proxy, Report, SESSION_CALL, SettingNames};
use crate::refusals;

/// Each query also tells whether the transaction keeps the snapshot that it has just taken.
macro_rules! answer {
    ($list:literal, $source:literal) => {
        concat!(
            "SELECT current_setting('transaction_isolation') NOT LIKE 'read %', coalesce(",
            $list,
            ", '') FROM ",
            $source
        )
    };
}

/// Lists the matches of the pattern `$1` in the functions' sources, apart from those of `$2`.
const SETTERS: &str = answer!(
    "string_agg(DISTINCT replace(coalesce(found[1], found[2], '*'), ',', '*'), ',')",
    "(SELECT coalesce(pg_get_function_sqlbody(oid), prosrc) FROM pg_catalog.pg_proc \
       WHERE oid >= 16384 AND (prosqlbody IS NOT NULL OR prosrc ~* 'set_config|set\\s+local') \
         AND pronamespace::regnamespace::text NOT IN ('pactum', 'pactum_participant')) AS functions (source), \
     regexp_matches(regexp_replace(source, $2::text, '', 'gi'), $1::text, 'gi') AS found"
);

/// If a name is computed, the gateway keeps the usual settings, and those that the database's code reads.
const READERS: &str = answer!(
    "concat_ws(',', 'role,search_path,timezone,statement_timeout,lock_timeout', string_agg(DISTINCT found[1], ','))",
    "(SELECT coalesce(pg_get_function_sqlbody(oid), prosrc) FROM pg_catalog.pg_proc WHERE oid >= 16384 \
       UNION ALL SELECT concat(pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) FROM pg_catalog.pg_policy \
       UNION ALL SELECT pg_get_expr(adbin, adrelid) FROM pg_catalog.pg_attrdef \
       UNION ALL SELECT pg_get_ruledef(oid) FROM pg_catalog.pg_rewrite WHERE oid >= 16384 AND ev_action::text ~ ':funcid (2077|3294) ' \
     ) AS code (source), regexp_matches(source, $1::text, 'gi') AS found"
);

const READER: &str = r"current_setting\s*\(\s*'+(\w+\.[\w.]+)'";

/// Reads the settings `$1`, and gives them the values `$2` unless that is NULL. Each value is an `x` and then hexadecimal digits, so
/// it survives any client encoding. An unknown setting counts as empty, which is what PostgreSQL leaves of a local one.
const SWAP: &str = answer!(
    "string_agg('x' || encode(convert_to(old, 'UTF8'), 'hex'), ',' ORDER BY place)",
    "(SELECT place, coalesce(current_setting(name, true), '') AS old, \
             CASE WHEN new <> coalesce(current_setting(name, true), '') THEN set_config(name, new, true) END \
        FROM unnest(string_to_array($1::text, ','), string_to_array($2::text, ',')) WITH ORDINALITY AS given (name, digits, place), \
             convert_from(decode(substr(digits, 2), 'hex'), 'UTF8') AS new) AS swapped"
);

/// A shared lock guards no change, and Pactum marks its branches with those.
const KEEP_LOCKS: &str = answer!(
    "count(CASE objsubid WHEN 1 THEN pg_advisory_xact_lock(classid::int8 << 32 | objid::int8)::text \
                         ELSE pg_advisory_xact_lock(classid::int4, objid::int4)::text END)::text",
    "pg_catalog.pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND mode = 'ExclusiveLock' AND granted"
);

/// After an error, the session must end: its next statement could run with the settings of another helper.
pub(super) async fn run(link: &mut Link<Proxy>, chore: Chore) -> Result<(), Report> {
    let (query, values) = match &chore {
        Chore::FindSetters => (SETTERS, vec![Some(LOCAL.to_owned()), Some(SESSION_CALL.to_owned())]),
        Chore::FindReaders => (READERS, vec![Some(READER.to_owned())]),
        Chore::KeepLocks => (KEEP_LOCKS, Vec::new()),
        Chore::Read(names) => (SWAP, vec![Some(names.join(",")), None]),
        Chore::Swap(names, values) => (SWAP, vec![Some(names.join(",")), Some(values.join(","))]),
    };
    let values: Vec<_> = values.iter().map(Option::as_deref).collect();
    let reply = link.ask(|proxy| proxy.query(query, &values)).await;
    let reply = reply
        .map_err(|error| link.error.take().unwrap_or_else(|| refusals::unavailable(&error.to_string())))?;
    // The gateway reads only the beginning of a long row.
    let Some([Some(keeps_snapshot), Some(list)]) = reply.rows.first().map(Vec::as_slice) else {
        return Err(refusals::too_many_settings());
    };

    link.proxy.took_snapshot(keeps_snapshot == "t");
    let helpers = &mut link.proxy.block().helpers;
    match chore {
        Chore::FindSetters | Chore::FindReaders => helpers.learn(&chore, SettingNames::parse(list)),
        Chore::KeepLocks => helpers.kept_locks(),
        Chore::Read(_) | Chore::Swap(..) => {
            let values = list.split(',').map(str::to_owned).collect();
            return helpers.save(chore, values).then_some(()).ok_or_else(refusals::too_many_settings);
        }
    }
    Ok(())
}
