//! How the session of an open branch shows its name to other sessions.
//!
//! The session's `application_name` belongs to the program. So the session holds four shared advisory locks, whose keys
//! spell the transaction and the branch. Each key has a tag in its upper 16 bits, and six bytes of the name below.

/// The tag of the first key. The others count up from it.
const TAG: u16 = 0x7050;

/// The keys for a transaction's id and a branch's.
pub fn keys(gid: u128, branch: u64) -> [i64; 4] {
    let name = [gid.to_be_bytes().as_slice(), &branch.to_be_bytes()].concat();
    [0, 1, 2, 3].map(|place: u16| {
        let part = &name[usize::from(place) * 6..][..6];
        part.iter().fold(i64::from(TAG + place), |key, byte| key << 8 | i64::from(*byte))
    })
}

/// A condition: whether a row of `pg_locks` is such a lock.
#[macro_export]
macro_rules! is_mark {
    () => {
        "(locktype = 'advisory' AND mode = 'ShareLock' AND objsubid = 1 AND classid::int8 >> 18 = 7188)"
    };
}

/// A query for the `pid` and the `name` of each session of a branch. The name is `pactum`, the transaction and the branch.
/// A participant may also put that name into `application_name`, which is simpler if the session serves no other program.
#[macro_export]
macro_rules! named_sessions {
    () => {
        concat!(
            "SELECT pid, 'pactum ' || overlay(string_agg(substr(to_hex(classid::int8 << 32 | objid::int8), 5), '' \
                 ORDER BY classid) PLACING ' ' FROM 33 FOR 0) AS name \
               FROM pg_catalog.pg_locks WHERE pid IS NOT NULL AND ",
            $crate::is_mark!(),
            " GROUP BY pid HAVING count(*) = 4 \
             UNION SELECT pid, application_name FROM pg_catalog.pg_stat_activity \
              WHERE starts_with(application_name, 'pactum ') AND length(application_name) = 56"
        )
    };
}

/// A condition: whether the session with the column `pid` is that of the branch whose name is in this parameter.
#[macro_export]
macro_rules! is_session_of {
    ($name:literal) => {
        concat!("pid IN (SELECT pid FROM (", $crate::named_sessions!(), ") named WHERE name = ", $name, ")")
    };
}
