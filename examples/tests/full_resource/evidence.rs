//! Tests the cleanup in the example `full_resource`. The resource keeps *evidence* of how each branch has ended, as a
//! file in the directory `ended`. A restarted participant must delete old evidence, but only once all branches of that
//! transaction have finished.

use std::time::Duration;

use pactum::Pactum;
use pactum_examples::full_resource::FileResource;
use pactum_timers::sdk::EVIDENCE_SWEEP;

async fn until(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), waiting).await.unwrap();
}

#[tokio::test]
async fn a_restarted_participant_deletes_only_the_evidence_of_finished_transactions() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    let pactum = Pactum::embedded_strict(format!("sqlite:{}/log.db", root.path().display())).await?;
    let open = |name| FileResource::open(name, &root.path().join(name), 64);
    let evidence = || std::fs::read_dir(root.path().join("inner/ended")).unwrap().count();
    EVIDENCE_SWEEP.set(pactum_timers::NEVER);
    let (outer, inner) = (open("outer")?, open("inner")?);
    pactum.attach(outer.clone()).await?;
    let crashing = pactum.participant().resource(inner.clone()).start().await?;
    pactum.atomic(async |tx| anyhow::Ok(inner.publish(&tx, "first", *b"text").await?)).await?;

    // Leave a second transaction half finished: its branch in `inner` commits, but its branch in `outer` cannot,
    // because that directory is frozen.
    let tx = pactum.begin().await?;
    outer.publish(tx.context(), "second", *b"text").await?;
    inner.publish(tx.context(), "second", *b"text").await?;
    let keeps_undecided = inner.freeze().await?;
    let committing = tokio::spawn(tx.commit().wait_decision().outcome());
    until(|| outer.promises().unwrap() == 1).await;
    let keeps_unfinished = outer.freeze().await?;
    drop(keeps_undecided);
    assert!(committing.await??.is_committed());
    until(|| evidence() == 2 && inner.promises().unwrap() == 0).await;

    drop(crashing);
    EVIDENCE_SWEEP.set(Duration::from_millis(10));
    pactum.attach(open("inner")?).await?;
    until(|| evidence() < 2).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(evidence(), 1);

    drop(keeps_unfinished);
    until(|| evidence() == 0).await;
    Ok(())
}
