//! The way with a journal. The second database plays a remote system that only three closures reach: reserve does the work
//! and prepares it under the key. It does not refuse cancelled keys, so a reservation that leaks is a lock that is left.

use std::time::Duration;

use futures::FutureExt as _;
use pactum::journal::{self, Call, Confirmation, Journaled, Reservation};
use pactum::{BoxError, Context, Pactum};
use sqlx::{Connection as _, PgConnection, PgPool};

use super::program::{End, Part, Program};
use super::session::Session;
use super::tap::SILENCE;

pub(super) struct Remote {
    /// Its receipt is the xid.
    resource: Journaled<Vec<Part>, String>,
    /// Only its options are used.
    pub(super) address: PgPool,
}

impl Remote {
    pub(super) async fn add(pactum: &Pactum, journal: &PgPool, url: &str) -> anyhow::Result<Self> {
        journal::install(journal).await?;
        let address = PgPool::connect_lazy(url)?;
        let [first, second, third] = [(); 3].map(|()| address.clone());
        let resource = Journaled::builder("second", journal.clone())
            .reserve(move |call, parts| reserve(first.clone(), call, parts))
            .confirm(move |call, _, xid| confirm(second.clone(), call, xid))
            .cancel(move |call, _, _| end(third.clone(), call, "ROLLBACK").map(|ended| ended.map(drop)))
            .late_for(SILENCE * 2)
            .timeout(Duration::from_secs(5))
            .build()?;
        pactum.attach(resource.clone()).await?;
        Ok(Self { resource, address })
    }

    /// Reserves all of the program's work in the second database, before it locks any row in the first.
    pub(super) async fn work(&self, tx: &Context, program: &Program) -> anyhow::Result<()> {
        let parts: Vec<Part> = program.parts.iter().filter(|part| part.database == 1).cloned().collect();
        if parts.iter().any(|part| part.end == End::Forget) {
            drop(self.resource.reserve(tx, parts).now_or_never());
        } else if !parts.is_empty() {
            self.resource.reserve(tx, parts).await?;
        }
        Ok(())
    }
}

async fn reserve(address: PgPool, call: Call, parts: Vec<Part>) -> Result<Reservation<String>, BoxError> {
    let mut connection = PgConnection::connect_with(&address.connect_options()).await?;
    let worked = async {
        let mut session = Session::Postgres(&mut connection);
        session.send("BEGIN; SET LOCAL idle_in_transaction_session_timeout = '5s'").await?;
        for part in &parts {
            session.perform_part(part).await?;
        }
        session.send("SET CONSTRAINTS ALL IMMEDIATE").await?;
        anyhow::Ok(sqlx::query_scalar("SELECT pg_current_xact_id()::text").fetch_one(&mut connection).await?)
    };
    let xid = match worked.await {
        Ok(xid) => xid,
        Err(error) => return Ok(Reservation::Refused(error.to_string())),
    };
    Session::Postgres(&mut connection).send(&format!("PREPARE TRANSACTION '{}'", call.key())).await?;
    Ok(Reservation::Reserved(xid))
}

async fn confirm(address: PgPool, call: Call, xid: String) -> Result<Confirmation, BoxError> {
    let mut connection = end(address, call, "COMMIT").await?;
    let status = sqlx::query_scalar::<_, String>("SELECT pg_xact_status($1::xid8)").bind(xid);
    match &*status.fetch_one(&mut connection).await? {
        "committed" => Ok(Confirmation::Done),
        "aborted" => Ok(Confirmation::Gone),
        other => Err(other.into()),
    }
}

/// Ends what is prepared under the key, if anything.
async fn end(address: PgPool, call: Call, verb: &'static str) -> Result<PgConnection, BoxError> {
    let mut connection = PgConnection::connect_with(&address.connect_options()).await?;
    let (mut session, key) = (Session::Postgres(&mut connection), call.key());
    // A standby may not know it yet.
    session.send("BEGIN READ WRITE; ROLLBACK").await?;
    if session
        .send(&format!("SELECT set_config('role', owner, false) FROM pg_prepared_xacts WHERE gid = '{key}'"))
        .await?
        > 0
    {
        session.send(&format!("{verb} PREPARED '{key}'")).await?;
    }
    Ok(connection)
}
