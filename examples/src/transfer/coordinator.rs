//! The coordinator's server. In production, `pactum serve --log postgres://…` runs it.

use pactum_coordinator::observe::Observer;
use pactum_coordinator::{Config, Coordinator, Listeners, open_log};

use crate::{setting, trap};

pub(crate) async fn run() -> anyhow::Result<()> {
    let log = open_log(&setting("DATABASE_URL")?).await?;
    let config = Config {
        listen: setting("LISTEN")?.parse()?,
        admin_listen: ([127, 0, 0, 1], 0).into(),
        observer: Observer::new(|step| trap::pass(step.name())),
        ..Config::default()
    };
    let listeners = Listeners::bind(&config).await?;
    let coordinator = Coordinator::start(listeners, log, config)?;
    coordinator.ready().await;
    println!("ready");
    Err(coordinator.failed().await.into())
}
