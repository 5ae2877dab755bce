//! Runs a generated test program inside a transaction. A program is a list of *steps*, such as beginning a branch,
//! running SQL, or calling another service; `tests/serial/steps.py` generates them. Its *values* are the numbers that
//! its queries have returned so far, which later statements can use.

use std::collections::HashMap;

use anyhow::{Context as _, bail, ensure};
use futures::future::BoxFuture;
use pactum::context::CONTEXT_HEADER;
use pactum::resource::BeginOptions;
use pactum::{Context, ContextLayer, Pactum, StoreResource, WithTransaction};
use serde::{Deserialize, Serialize};
use tower::{Layer, ServiceExt, service_fn};

use crate::branch::Access;
use crate::databases::Database;
use crate::shelf::Shelf;

/// A part of a program: the steps that are to be run, and the numbers that the program's earlier queries have returned.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Work {
    steps: Vec<Step>,
    values: Vec<i64>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
enum Step {
    Begin { database: String, options: Vec<String>, access: Access },
    End { database: String },
    Read { database: String, sql: String },
    Execute { database: String, sql: String },
    AtCommit { database: String, sql: String },
    Store { database: String, sql: String },
    Call { url: String, by_hand: bool, steps: Vec<Step> },
    Task { inherits: bool, steps: Vec<Step> },
    Fail,
}

pub(crate) struct Interpreter {
    pub(crate) pactum: Pactum,
    pub(crate) databases: HashMap<String, Database>,
    pub(crate) shelves: HashMap<String, StoreResource<Shelf>>,
    pub(crate) http: reqwest::Client,
}

impl Interpreter {
    /// Runs the steps of `work` in the transaction `tx`. Returns `work.values`, followed by the numbers that these
    /// steps have read.
    pub(crate) fn run(
        &'static self,
        tx: Context,
        work: Work,
    ) -> BoxFuture<'static, anyhow::Result<Vec<i64>>> {
        Box::pin(async move {
            let (mut held, mut values) = (HashMap::new(), work.values);
            for step in work.steps {
                match step {
                    Step::Begin { database, options, access } => {
                        let branch = self.databases[&database].begin(&tx, parse(&options)?, access).await?;
                        held.insert(database, branch);
                    }
                    Step::End { database } => held.remove(&database).context("no branch")?.end().await?,
                    Step::Read { database, sql } => {
                        values.extend(held.get_mut(&database).context("no branch")?.run(sql, true).await?);
                    }
                    Step::Execute { database, sql } => {
                        held.get_mut(&database).context("no branch")?.run(fill(sql, &values), false).await?;
                    }
                    Step::AtCommit { database, sql } => {
                        self.databases[&database].at_commit(&tx, fill(sql, &values)).await?;
                    }
                    Step::Store { database, sql } => {
                        self.shelves[&database].add(&tx, fill(sql, &values)).await?;
                    }
                    Step::Call { url, by_hand, steps } => {
                        values = self.call(&tx, url, by_hand, Work { steps, values }).await?;
                    }
                    Step::Task { inherits, steps } => {
                        let work = self.run(tx.clone(), Work { steps, values });
                        let task = if inherits { tokio::spawn(work.with(&tx)) } else { tokio::spawn(work) };
                        values = task.await??;
                    }
                    Step::Fail => bail!("the program gives up"),
                }
            }
            Ok(values)
        })
    }

    async fn call(&self, tx: &Context, url: String, by_hand: bool, work: Work) -> anyhow::Result<Vec<i64>> {
        let request = self.http.post(url).json(&work);
        let response = if by_hand {
            let response = request.header(CONTEXT_HEADER, tx.header_value()).send().await?;
            tx.record_response(response.headers());
            response
        } else {
            let client = ContextLayer::client().layer(service_fn(send));
            client.oneshot(http::Request::new(request)).await?.into()
        };

        ensure!(response.status().is_success(), "the called service says: {}", response.text().await?);
        Ok(response.json().await?)
    }
}

/// Sends a reqwest request with the headers of the enclosing `http::Request`. This adapter lets the SDK's client
/// middleware, which works on `http` types, add its headers to a reqwest call.
async fn send(
    request: http::Request<reqwest::RequestBuilder>,
) -> reqwest::Result<http::Response<reqwest::Body>> {
    let (head, builder) = request.into_parts();
    Ok(builder.headers(head.headers).send().await?.into())
}

fn parse(options: &[String]) -> anyhow::Result<BeginOptions> {
    options.iter().try_fold(BeginOptions::new(), |chosen, option| match option.as_str() {
        "READ ONLY" => Ok(chosen.read_only()),
        "REPEATABLE READ" => Ok(chosen.repeatable_read()),
        "SERIALIZABLE" => Ok(chosen.serializable()),
        _ => bail!("there is no option {option}"),
    })
}

/// Replaces the placeholder `{0}` in the SQL by `values[0]`, `{1}` by `values[1]`, and so on.
fn fill(sql: String, values: &[i64]) -> String {
    values
        .iter()
        .enumerate()
        .fold(sql, |sql, (place, value)| sql.replace(&format!("{{{place}}}"), &value.to_string()))
}
