//! Branches whose decision cannot be known are listed until it is (B5, B8, D5). In simulated time.

use std::time::SystemTime;

use pactum_proto::v1::inquiry_answer::Answer;

use crate::participant::coordinator::Coordinator;
use crate::participant::memory::{Held, Memory};
use crate::participant::{OWNER, World, name, until};

#[tokio::test(start_paused = true)]
async fn branches_in_quarantine_are_listed_until_they_end() {
    let bank = Memory::new("bank-a");
    // Made in this order, so that the first is older.
    let (older, newer) = (name(OWNER, 1), name(OWNER, 2));
    bank.put_prepared(older.clone(), "x1");
    bank.put_prepared(newer.clone(), "x2");
    let begun = SystemTime::now();
    let world = World::over(Coordinator::simulated(), bank, |builder| builder).await;
    let World { coordinator: _coordinator, mut stream, participant, bank } = world;
    assert_eq!(participant.quarantined(), [], "what is merely in doubt is not in quarantine");
    for _ in 0..2 {
        let inquiry = stream.inquiry().await;
        stream.answer(inquiry, Answer::Quarantine(true)).await;
    }
    until(|| participant.quarantined().len() == 2).await;
    let listed = participant.quarantined();
    assert_eq!([&listed[0].name, &listed[1].name], [&older, &newer]);
    assert_eq!((listed[0].gid(), listed[0].resource.as_str()), (older.id.gid, "bank-a"));
    assert_eq!(&*listed[0].evidence.execution, "x1");
    assert!(listed[0].since >= begun && listed[0].since <= SystemTime::now());
    assert!(listed[0].why.contains("the decision cannot be known"), "{}", listed[0].why);

    // The participant asks again by itself. An operator has released only one of them.
    for _ in 0..2 {
        let inquiry = stream.inquiry().await;
        let released = inquiry.branch.as_ref().unwrap().id == 1;
        let answer = if released { Answer::Abort(true) } else { Answer::Quarantine(true) };
        stream.answer(inquiry, answer).await;
    }
    until(|| bank.held(older.branch) == Some(Held::Aborted)).await;
    assert_eq!(bank.held(newer.branch), Some(Held::Prepared("x2".into())), "nobody guessed");
    let still = participant.quarantined();
    assert_eq!(still, listed[1..], "the other one stands as it was, since then");

    // *Wait* changes nothing: the decision is still not known.
    let inquiry = stream.inquiry().await;
    stream.answer(inquiry, Answer::Wait(true)).await;
    let inquiry = stream.inquiry().await;
    assert_eq!(participant.quarantined(), still);
    let evidence = inquiry.evidence.clone().unwrap();
    stream.answer(inquiry, Answer::Commit(evidence)).await;
    until(|| participant.quarantined().is_empty()).await;
    until(|| bank.held(newer.branch) == Some(Held::Committed("x2".into()))).await;
}
