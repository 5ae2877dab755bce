//! An HTTP service that runs the random test programs of `tests/serial` with the Rust SDK. `tests/serial/__init__.py`
//! describes its requests and its environment variables.

mod branch;
mod databases;
mod interpreter;
mod mariadb;
mod shelf;

use std::collections::HashMap;
use std::env::var;
use std::os::fd::AsFd;

use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use http::{HeaderMap, StatusCode};
use pactum::context::CONTEXT_HEADER;
use pactum::{Context, ContextLayer, Pactum, WithTransaction};

use crate::databases::Database;
use crate::interpreter::{Interpreter, Work};
use crate::shelf::Shelf;

type Service = State<&'static Interpreter>;
type Answer = Result<Json<Vec<i64>>, (StatusCode, String)>;

#[tokio::main]
#[expect(clippy::print_stdout, reason = "the driver waits for this line")]
async fn main() -> anyhow::Result<()> {
    if std::env::args().nth(1).as_deref() == Some("mariadb") {
        return mariadb::serve().await;
    }

    tracing_subscriber::fmt().with_ansi(false).init();
    let pactum = connect().await?;
    let (mut databases, mut shelves) = (HashMap::new(), HashMap::new());
    for [name, driver, url] in serde_json::from_str::<Vec<[String; 3]>>(&var("DATABASES")?)? {
        let database = Database::add(&pactum, &name, &driver, &url).await?;
        if driver != "mysql" {
            let shelf = pactum.store(&format!("{name}-shelf"), Shelf::open(&url).await?).await?;
            shelves.insert(name.clone(), shelf);
        }
        databases.insert(name, database);
    }

    let interpreter = Interpreter { pactum, databases, shelves, http: reqwest::Client::new() };
    let routes = Router::new()
        .route("/atomic", post(atomic))
        .route("/layer", post(participate).layer(ContextLayer::server()))
        .route("/by_hand", post(participate_by_hand))
        .with_state(&*Box::leak(Box::new(interpreter)));

    let listener = std::net::TcpListener::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    println!("the shop is open");
    Ok(axum::serve(tokio::net::TcpListener::from_std(listener)?, routes).await?)
}

async fn connect() -> anyhow::Result<Pactum> {
    Ok(match var("LOG") {
        Ok(log) => Pactum::embedded_strict(log).await?,
        Err(_) => Pactum::connect_strict(var("COORDINATOR")?).await?,
    })
}

async fn atomic(State(service): Service, Json(work): Json<Work>) -> Answer {
    if var("WAITING_RULE").is_ok_and(|rule| rule == "off") {
        let begin = service.pactum.begin().without_waiting_rule();
        return answer(begin.atomic(move |tx| service.run(tx, work)).await);
    }
    answer(service.pactum.atomic(move |tx| service.run(tx, work)).await)
}

async fn participate(State(service): Service, Json(work): Json<Work>) -> Answer {
    answer(service.pactum.participate(move |tx| service.run(tx, work)).await)
}

async fn participate_by_hand(service: Service, headers: HeaderMap, work: Json<Work>) -> (HeaderMap, Answer) {
    let header = headers[CONTEXT_HEADER].to_str().expect("an SDK has written the header");
    let context = Context::parse(header).expect("an SDK has written the header");
    let answer = participate(service, work).with(&context).await;
    (context.response_headers(), answer)
}

fn answer(result: anyhow::Result<Vec<i64>>) -> Answer {
    result.map(Json).map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}")))
}
