//! A shell script plays a process whose trap springs just before it is disarmed.

use super::*;
use crate::gauntlet::tally::Counts;

const SHORT: Duration = Duration::from_millis(10);

/// Supervises one run of the script.
async fn supervise(script: &'static str, deeds: &[Deed]) -> Counts {
    let directory = tempfile::tempdir().unwrap();
    let plan = Plan {
        kind: Kind::Bank,
        name: "bank".into(),
        directory: directory.path().into(),
        arguments: Box::new(move |_| vec!["-c".into(), script.into(), "sh".into()]),
        front: None,
    };
    let (orders, queue) = mpsc::channel(16);
    for deed in deeds {
        orders.try_send((deed.clone(), oneshot::channel().0)).unwrap();
    }
    let health = watch::channel(Health::Away).0;
    let mut keeper = Keeper { program: "sh".into(), plan, tally: Arc::default(), health, queue, lives: 0 };
    tokio::time::timeout(END_MAX, keeper.live(None)).await.expect("the script ends").unwrap();
    keeper.tally.lock().clone()
}

#[tokio::test]
async fn a_late_kill_is_not_taken_for_the_next_pause() {
    let script = "read kill; read disarm; read stop; echo sprung prepared; kill -9 $$";
    let counts = supervise(script, &[Deed::KillAt("prepared"), Deed::PauseAt("voted", SHORT)]).await;
    assert_eq!((counts.violations, counts.pauses), (vec![], 0));
    assert_eq!(counts.kills_at.get("participant@prepared"), Some(&1));
}

#[tokio::test]
async fn a_late_pause_ends_and_does_not_excuse_a_crash() {
    let script = "read stop; read disarm; echo sprung prepared; read go; exit 3";
    let counts = supervise(script, &[Deed::PauseAt("prepared", SHORT)]).await;
    assert_eq!((counts.violations.len(), counts.pauses), (1, 1));
    assert!(counts.violations[0].contains("ended unexpectedly"), "{:?}", counts.violations);
}
