//! Finds out which prepared branch one of InnoDB's transactions is, if it has no session. For MariaDB.
//!
//! The server lists a lock only while somebody waits for it. So a probe waits for the branch's marker, for a second, with the
//! branch's name in its text. The next look at the waits then shows the number of the transaction that it waits for.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::seq::SliceRandom as _;
use sqlx::MySqlConnection;
use tokio::sync::Semaphore;

use super::marker::{self, MarkerKey};
use super::server::{Connections, MysqlServer};
use super::sessions::list;
use super::sql::{Sql, column, count, send};
use crate::sql::limits::bounded;
use crate::sql::lock_waits::{Named, SessionName};

/// Each opens a connection.
const PROBES_MAX: usize = 2;

/// `_` stands for the quote.
const PROBES: &str = "SELECT holds.trx_id, waits.trx_query FROM information_schema.innodb_lock_waits \
     JOIN information_schema.innodb_trx AS waits ON waits.trx_id = requesting_trx_id \
     JOIN information_schema.innodb_trx AS holds ON holds.trx_id = blocking_trx_id \
     WHERE holds.trx_mysql_thread_id = 0 AND waits.trx_query LIKE 'SELECT _pactum %'";

/// The branches that probes have found, by InnoDB's numbers.
#[derive(Debug)]
pub(super) struct Identified {
    known: Mutex<HashMap<u64, Named>>,
    probes: Arc<Semaphore>,
}

impl Default for Identified {
    fn default() -> Self {
        Self { known: Mutex::default(), probes: Arc::new(Semaphore::new(PROBES_MAX)) }
    }
}

impl Identified {
    /// Returns those that are known, and begins probes for others that have been prepared for a while.
    pub(super) async fn update(
        &self,
        session: &mut MySqlConnection,
        server: &MysqlServer,
        connections: &Connections,
    ) -> Result<HashMap<u64, Named>, sqlx::Error> {
        let mut found = Vec::new();
        for row in send(session, Sql::default().text(PROBES)).await? {
            let text = column(&row, 1)?.unwrap_or_default();
            let name =
                text.split('\'').nth(1).and_then(|name| SessionName::read(name.strip_prefix("pactum ")?));
            found.extend(Some(count(&row, 0)?).zip(name));
        }
        let mut prepared = list(session, server, |_| true).await?;
        prepared.shuffle(&mut rand::rng());

        let mut known = self.known.lock();
        known.extend(found);
        known.retain(|_, named| prepared.iter().any(|(name, _)| SessionName::new(name).0 == *named));
        for (name, listed) in &prepared {
            let named = SessionName::new(name);
            if listed.prepared_for.is_zero() || known.values().any(|known| *known == named.0) {
                continue;
            }
            let Ok(turn) = Arc::clone(&self.probes).try_acquire_owned() else { break };
            let sql = marker::table(Sql::default().text("SELECT '").splice(&named).text("' FROM "), server);
            let (sql, connections) = (
                MarkerKey::from(name).condition(sql.text(" WHERE ")).text(" FOR UPDATE"),
                connections.clone(),
            );
            tokio::spawn(async move {
                let (_turn, Ok(mut control)) = (turn, connections.one_more().await) else { return };
                // It usually ends with a lock timeout.
                bounded(send(control.session(), sql)).await.ok();
            });
        }
        Ok(known.clone())
    }
}
