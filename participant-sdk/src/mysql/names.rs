//! The names of branches inside the server.
//!
//! An XA name has two parts of at most 64 bytes, so a [`PreparedName`] is divided:
//!
//! | part | content |
//! |---|---|
//! | gtrid | incarnation and gid, 32 hexadecimal digits each |
//! | bqual | `pactum:<cluster>:<branch>:<tag>` |
//!
//! The server lists the branches of all its databases together. The tag tells which of them is ours: the first 12 digits
//! of SHA-256 of the database's name.

use std::fmt;

use pactum_core::id::{Cluster, PreparedName};

use super::server::MysqlServer;
use super::sql::{Splice, Sql};
use crate::sql::lock_waits::SessionName;

/// The format number of all names. MariaDB takes only 31 bits.
pub(super) const FORMAT: i64 = 1;

/// A name as XA statements take it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Xid(String);

impl Xid {
    pub(crate) fn new(name: &PreparedName, server: &MysqlServer) -> Self {
        let (incarnation, gid) = (name.id.incarnation.as_uuid().simple(), name.id.gid.as_uuid().simple());
        let (prefix, tag) = (PreparedName::prefix_of(&name.cluster), &server.tag);
        Self(format!("'{incarnation}{gid}','{prefix}{}:{tag}',{FORMAT}", name.branch))
    }
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Names and tags consist of `a-z 0-9 - _ . :`.
impl Splice for Xid {}

/// Reads a name from `XA RECOVER`, which joins both parts. `None` if Pactum did not write it, or for another database.
pub(super) fn read(joined: &[u8], gtrid_length: usize, tag: &str) -> Option<PreparedName> {
    let text = std::str::from_utf8(joined).ok()?;
    let (gtrid, bqual) = text.split_at_checked(gtrid_length)?;
    let (incarnation, gid) = gtrid.split_at_checked(32)?;
    let mut parts = bqual.strip_prefix(PreparedName::PREFIX)?.splitn(3, ':');
    let (cluster, branch) = (parts.next()?, parts.next()?);
    if parts.next()? != tag {
        return None;
    }
    let cluster: Cluster = cluster.parse().ok()?;
    let prefix = PreparedName::prefix_of(&cluster);
    format!("{prefix}{incarnation}:{gid}:{branch}").parse().ok()
}

/// An expression that takes the lock by which a branch's session is found.
pub(crate) fn take_name(sql: Sql, name: &PreparedName) -> Sql {
    sql.text("GET_LOCK('").splice(&SessionName::new(name)).text("', 0)")
}

/// An expression for the session of a branch. NULL if it has none.
pub(crate) fn session_of(sql: Sql, name: &SessionName) -> Sql {
    sql.text("IS_USED_LOCK('").splice(name).text("')")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::server::{ServerKind, Tag};
    use super::super::sql::Identifier;
    use super::*;
    use crate::testing::branch_context;

    fn server(tag: &str) -> MysqlServer {
        MysqlServer { kind: ServerKind::MariaDb, database: Identifier::new("bank"), tag: Tag(tag.to_owned()) }
    }

    #[test]
    fn a_name_of_any_length_fits_and_reads_back_as_itself() {
        for cluster in ["c", "a.b-c_9", &"x".repeat(24)] {
            let name = branch_context(&Cluster::new(cluster).unwrap(), Duration::from_secs(1)).name;
            let xid = Xid::new(&name, &server("0123456789ab")).to_string();
            let parts: Vec<&str> = xid.split('\'').collect();
            let (gtrid, bqual) = (parts[1], parts[3]);
            assert!(gtrid.len() == 64 && bqual.len() <= 64, "{xid}");
            let joined = format!("{gtrid}{bqual}");
            assert_eq!(read(joined.as_bytes(), 64, "0123456789ab"), Some(name));
            assert_eq!(read(joined.as_bytes(), 64, "another"), None);
        }
    }

    #[test]
    fn the_names_of_others_are_left_alone() {
        let foreign: [(&[u8], usize); 6] = [
            (b"", 0),
            (b"g7b", 2),
            (b"\xff\xfe\xfd", 1),
            (b"pactum:c:1:tag", 99),
            ("é".as_bytes(), 1),
            (b"00000000000000000000000000000001pactum:c:1:tag", 32),
        ];
        for (joined, length) in foreign {
            assert_eq!(read(joined, length, "tag"), None);
        }
    }
}
