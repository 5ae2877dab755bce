//! Each feature as the manual shows it, with an embedded coordinator and default settings.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use pactum::idempotency::Key;
use pactum::outbox::Message;
use pactum::{BoxError, Context, Pactum, PostgresResource, Store, StoreResource, WithTransaction as _};
use tokio::sync::Mutex;

use crate::{Case, Feature, READ, WRITE, unique};

/// A store that only remembers its prepared branches, so that all its time is Pactum's.
#[derive(Default)]
struct Memory(Mutex<BTreeSet<String>>);

impl Store for Memory {
    type Change = usize;
    type Error = Infallible;

    async fn prepare(&self, id: &str, _changes: Vec<usize>) -> Result<(), Infallible> {
        self.0.lock().await.insert(id.to_owned());
        Ok(())
    }

    async fn commit(&self, id: &str) -> Result<(), Infallible> {
        self.abort(id).await
    }

    async fn abort(&self, id: &str) -> Result<(), Infallible> {
        self.0.lock().await.remove(id);
        Ok(())
    }

    async fn recover(&self) -> Result<Vec<String>, Infallible> {
        Ok(self.0.lock().await.iter().cloned().collect())
    }
}

pub(crate) struct WithPactum {
    pactum: Pactum,
    databases: Vec<PostgresResource>,
    store: StoreResource<Memory>,
}

impl WithPactum {
    pub(crate) async fn start(urls: &[String]) -> Result<Self, BoxError> {
        let pactum = Pactum::embedded_strict(urls.last().ok_or("give the URLs of the databases")?).await?;
        let mut databases = Vec::new();
        for (number, url) in urls.iter().enumerate() {
            databases.push(pactum.connect_postgres(&format!("database-{number}"), url).await?);
        }
        let store = pactum.store("memory", Memory::default()).await?;
        pactum.recovered(Duration::from_secs(30)).await?;
        Ok(Self { pactum, databases, store })
    }

    pub(crate) async fn run(&self, case: Case) -> Result<(), BoxError> {
        let databases = &self.databases[self.databases.len() - case.databases..];
        let work = async |tx: Context| self.work(case, databases, &tx).await;
        match case.feature {
            Feature::Snapshot => {
                for mut view in self.pactum.snapshot(databases.to_vec()).await? {
                    for _ in 0..case.statements() {
                        sqlx::query(READ).execute(&mut *view).await?;
                    }
                }
                Ok(())
            }
            Feature::Key => {
                self.pactum.idempotent(&databases[0], &Key::new("customer", unique(), &"lamp")?, work).await
            }
            Feature::Block | Feature::Service | Feature::Outbox | Feature::Lock | Feature::Store => {
                self.pactum.atomic(work).await
            }
        }
    }

    async fn work(&self, case: Case, databases: &[PostgresResource], tx: &Context) -> Result<(), BoxError> {
        let first = &databases[0];
        for change in 0..case.size {
            match case.feature {
                Feature::Outbox => first.on(tx).publish(Message::to("events", "sold").body("lamp")).await?,
                Feature::Lock => first.on(tx).lock(&unique()).await?,
                Feature::Store => self.store.add(tx, change).await?,
                Feature::Block | Feature::Service | Feature::Key | Feature::Snapshot => break,
            }
        }

        write(case, first, tx).await?;
        for database in &databases[1..] {
            if case.feature == Feature::Service {
                let called = Context::parse(&tx.header_value())?;
                self.pactum.participate(async |tx| write(case, database, &tx).await).with(&called).await?;
                tx.record_response(&called.response_headers());
            } else {
                write(case, database, tx).await?;
            }
        }
        Ok(())
    }
}

async fn write(case: Case, database: &PostgresResource, tx: &Context) -> Result<(), BoxError> {
    for _ in 0..case.statements() {
        sqlx::query(WRITE).execute(database.on(tx)).await?;
    }
    Ok(())
}
