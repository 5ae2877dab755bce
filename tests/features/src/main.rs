//! Runs each feature of the Rust SDK, and its plain counterpart. `tests/checks/feature_speed` compares their rates.
//!
//! The arguments are the URLs of the databases, and the last has the log. Each line of input is a measurement, such as
//! `outbox 2 1000 plain`: the feature, how many databases it uses, its size, and `plain` or `pactum`. The answer is the rate.

mod plain;
mod with_pactum;

use std::io::Write as _;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use pactum::BoxError;

use self::plain::Plain;
use self::with_pactum::WithPactum;

const IN_FLIGHT: usize = 4;
const MEASURE: Duration = Duration::from_millis(400);

const WRITE: &str = "INSERT INTO notes VALUES (1)";
const READ: &str = "SELECT n FROM notes LIMIT 1";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Feature {
    Block,
    /// Each database after the first belongs to a called service. The calls have no transport.
    Service,
    Key,
    Outbox,
    Lock,
    Snapshot,
    /// The store keeps its changes in memory.
    Store,
}

/// What one transaction does.
#[derive(Clone, Copy)]
struct Case {
    feature: Feature,
    databases: usize,
    /// The number of its messages, locks or changes to the store. For the other features, that of its statements.
    size: usize,
}

impl Case {
    fn parse(feature: &str, databases: &str, size: &str) -> Result<Self, BoxError> {
        let feature = match feature {
            "block" => Feature::Block,
            "service" => Feature::Service,
            "key" => Feature::Key,
            "outbox" => Feature::Outbox,
            "lock" => Feature::Lock,
            "snapshot" => Feature::Snapshot,
            "store" => Feature::Store,
            _ => return Err(format!("there is no feature {feature}").into()),
        };
        Ok(Self { feature, databases: databases.parse()?, size: size.parse()? })
    }

    /// How many statements each database gets.
    fn statements(self) -> usize {
        match self.feature {
            Feature::Outbox | Feature::Lock | Feature::Store => 1,
            Feature::Block | Feature::Service | Feature::Key | Feature::Snapshot => {
                self.size.div_ceil(self.databases)
            }
        }
    }
}

/// A name that no other transaction uses, for a key or a lock.
fn unique() -> String {
    uuid::Uuid::now_v7().to_string()
}

async fn rate(transaction: impl AsyncFn() -> Result<(), BoxError>) -> Result<f64, BoxError> {
    let began = Instant::now();
    let work = async || {
        let mut done = 0_u32;
        while began.elapsed() < MEASURE {
            transaction().await?;
            done += 1;
        }
        Ok::<_, BoxError>(done)
    };
    let done = try_join_all((0..IN_FLIGHT).map(|_| work())).await?;
    Ok(f64::from(done.iter().sum::<u32>()) / began.elapsed().as_secs_f64())
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let urls: Vec<String> = std::env::args().skip(1).collect();
    let (plain, with_pactum) = (Plain::start(&urls).await?, WithPactum::start(&urls).await?);
    for line in std::io::stdin().lines() {
        let line = line?;
        let [feature, databases, size, way] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("this line needs four words: {line}").into());
        };
        let case = Case::parse(feature, databases, size)?;
        let rate = match way {
            "plain" => rate(async || plain.run(case).await).await?,
            _ => rate(async || with_pactum.run(case).await).await?,
        };
        writeln!(std::io::stdout(), "{rate}")?;
    }
    Ok(())
}
