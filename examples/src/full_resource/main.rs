//! An example of a custom resource: one transaction publishes a menu file in the directories `left` and `right`, or in
//! neither. The resource implements the full trait `Resource` (see `resource.rs` and `store.rs`), and records on disk
//! how each branch has ended. Run the example with `cargo run -p pactum-examples --bin full_resource`.
//!
//! Everything runs in this process: a coordinator with its log in a SQLite file, a participant for each directory, and
//! the application.
//!
//! The example shows a commit, an abort because one directory votes no, and a participant that crashes between its vote
//! and the decision. The crash is simulated by dropping the participant: it sends nothing more, and the participant
//! that replaces it knows only what is on disk. A power failure is not tested.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use pactum::observe::{Observer, Step};
use pactum::{Gid, Outcome, Pactum, Participant, Transaction};
use pactum_coordinator::{Config, Coordinator, Listeners, observe, open_log};
use pactum_examples::full_resource::FileResource;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;

/// The file that is published in both directories.
const FILE: &str = "menu.txt";

/// The largest file that the directory `right` accepts. The directory `left` has no limit.
const RIGHT_BYTES_MAX: usize = 64;

/// The time limit for each step of the example. A step takes longer only if something is broken.
const PATIENCE: Duration = Duration::from_secs(20);

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let place = tempfile::tempdir()?;
    let (coordinator, mut votes) = start_coordinator(&place.path().join("decisions.db")).await?;
    let url = coordinator.public_url();
    let pactum = Pactum::connect_strict(&url).await?;

    let (left_root, right_root) = (place.path().join("left"), place.path().join("right"));
    let left = FileResource::open("left", &left_root, usize::MAX)?;
    let right = FileResource::open("right", &right_root, RIGHT_BYTES_MAX)?;
    let (left_attached, mut left_ended) = attach(&url, &left).await?;
    let (right_attached, _) = attach(&url, &right).await?;

    println!("1. Both directories take their file.");
    let tx = publish(&pactum, &left, &right, "soup 4.00").await?;
    let outcome = tx.commit().outcome().await?;
    show(&outcome, &left, &right)?;
    ensure!(outcome.is_committed() && both_say(&left, &right, "soup 4.00")?, "both must be published");

    println!("2. The right directory takes {RIGHT_BYTES_MAX} bytes at most. It gets more, and votes no.");
    let long = format!("soup 5.00 {}", "(with bread) ".repeat(9));
    let outcome = publish(&pactum, &left, &right, &long).await?.commit().outcome().await?;
    show(&outcome, &left, &right)?;
    ensure!(!outcome.is_committed() && both_say(&left, &right, "soup 4.00")?, "neither may change");

    println!("3. The right participant is lost after its vote, and restarts after the decision.");
    let tx = publish(&pactum, &left, &right, "soup 6.00").await?;
    let gid = tx.id().gid;
    // Block all changes to the left directory. It then cannot vote, so the transaction stays undecided until `frozen`
    // is dropped.
    let frozen = left.freeze().await?;
    let committing = tokio::spawn(tx.commit().wait_decision().outcome());
    seen(&mut votes, gid).await.context("the right vote did not arrive")?;
    drop((right_attached, right));
    println!("   the right participant has voted, and is now lost");
    drop(frozen);
    let outcome = timeout(PATIENCE, committing).await.context("no decision came")???;
    let right = FileResource::open("right", &right_root, RIGHT_BYTES_MAX)?;
    show(&outcome, &left, &right)?;
    ensure!(outcome.is_committed() && right.promises()? == 1, "the right file must still be staged");
    // Branches commit in the reverse order of their begins. The left branch began first, so it waits for the right one,
    // and neither file is published yet.
    ensure!(both_say(&left, &right, "soup 4.00")?, "no file may be published yet");

    let (right_attached, mut right_ended) = attach(&url, &right).await?;
    seen(&mut right_ended, gid).await.context("the right file was not published")?;
    seen(&mut left_ended, gid).await.context("the left file was not published")?;
    println!("   the participant has restarted, found its vote on disk, and asked for the decision");
    show(&outcome, &left, &right)?;
    ensure!(both_say(&left, &right, "soup 6.00")? && right.promises()? == 0, "both must be published");

    let broken = left_attached.violations() + right_attached.violations() + coordinator.violations();
    ensure!(broken == 0, "there were {broken} protocol violations");
    left_attached.shutdown().await;
    right_attached.shutdown().await;
    drop(pactum);
    coordinator.stop().await?;
    println!("Shown: a commit, an abort by a no vote, and a commit that survives a participant's restart.");
    Ok(())
}

/// Begins a transaction that writes the menu to both directories. The caller must commit the returned transaction.
async fn publish(
    pactum: &Pactum,
    left: &FileResource,
    right: &FileResource,
    menu: &str,
) -> anyhow::Result<Transaction> {
    let tx = pactum.begin().name("publish").label("file", FILE).timeout(PATIENCE).await?;
    // If the directories belonged to other services, `tx.context()` would be sent along with the requests. If a call
    // fails, `tx` is dropped, which aborts the transaction.
    left.publish(tx.context(), FILE, menu.as_bytes()).await?;
    right.publish(tx.context(), FILE, menu.as_bytes()).await?;
    Ok(tx)
}

/// Starts a coordinator in this process. Also returns a channel that receives the transaction's id (gid) whenever a
/// vote arrives at the coordinator.
async fn start_coordinator(log: &Path) -> anyhow::Result<(Coordinator, UnboundedReceiver<Gid>)> {
    let (tell, votes) = unbounded_channel();
    let config = Config {
        listen: ([127, 0, 0, 1], 0).into(),
        admin_listen: ([127, 0, 0, 1], 0).into(),
        observer: observe::Observer::new(move |step| {
            if let observe::Step::VoteReceived { gid, .. } = step {
                tell.send(*gid).ok(); // the receiver may be gone
            }
        }),
        ..Config::default()
    };
    let log = open_log(&format!("sqlite:{}", log.display())).await?;
    let coordinator = Coordinator::start(Listeners::bind(&config).await?, log, config)?;
    coordinator.ready().await;
    Ok((coordinator, votes))
}

/// Starts a participant for the directory. Also returns a channel that receives the transaction's id (gid) whenever a
/// branch commits or rolls back in that directory.
async fn attach(
    coordinator: &str,
    files: &FileResource,
) -> anyhow::Result<(Participant, UnboundedReceiver<Gid>)> {
    let (tell, ended) = unbounded_channel();
    let observer = Observer::new(move |step| {
        if let Step::BranchEnded { gid, .. } = step {
            tell.send(*gid).ok(); // the receiver may be gone
        }
    });
    let builder = Participant::builder_strict([coordinator]).resource(files.clone()).observer(observer);
    let participant = builder.start().await?;
    timeout(PATIENCE, participant.attached()).await.context("the coordinator was not reached")?;
    Ok((participant, ended))
}

/// Waits until `gid` arrives on the channel.
async fn seen(gids: &mut UnboundedReceiver<Gid>, gid: Gid) -> anyhow::Result<()> {
    let wait = async {
        while gids.recv().await.context("the observer is gone")? != gid {}
        Ok(())
    };
    timeout(PATIENCE, wait).await?
}

/// Returns the text of the menu that is published in the directory, or "nothing" if there is none.
fn menu(files: &FileResource) -> anyhow::Result<String> {
    let content = files.published(FILE)?;
    Ok(content.map_or_else(|| "nothing".into(), |content| String::from_utf8_lossy(&content).into_owned()))
}

fn both_say(left: &FileResource, right: &FileResource, text: &str) -> anyhow::Result<bool> {
    Ok(menu(left)? == text && menu(right)? == text)
}

fn show(outcome: &Outcome, left: &FileResource, right: &FileResource) -> anyhow::Result<()> {
    let mut line = match outcome {
        Outcome::Committed { .. } => String::from("committed"),
        Outcome::Aborted { reason, .. } => format!("aborted: {reason}"),
    };
    for (name, files) in [("left", left), ("right", right)] {
        write!(line, "\n     {name:<5}  published: {}", menu(files)?)?;
        if files.promises()? > 0 {
            write!(line, "  (another file is staged)")?;
        }
    }
    println!("   {line}");
    Ok(())
}
