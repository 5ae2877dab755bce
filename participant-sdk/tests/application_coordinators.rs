//! An application with several scripted coordinators, in simulated time: how it finds them, leaves them, and
//! asks others about a commit if its coordinator has died.
//!
//! The tests compare what each coordinator received: always one gid with one set of branches.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::network::Network;
use crate::participant::until;
use crate::script::{
    Coordinator, Greeting, Reply, Script, aborted, branch, branches, committed, gid, incarnation, pending,
    welcome, welcome_naming,
};
use pactum::{
    AbortKind, Certainty, CommitError, Gid, Incarnation, Outcome, Pactum, Transaction, TransactionId,
};
use pactum_core::coordinator::TransactionOutcome;
use pactum_proto::v1;
use pactum_proto::v1::pipeline_call::Call;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// Longer than any delay of the SDK.
const LONG: Duration = Duration::from_mins(2);

/// Two coordinators, as each names them.
fn both() -> [(Incarnation, &'static str); 2] {
    [(incarnation(1), "one:1"), (incarnation(2), "two:1")]
}

/// Two scripted coordinators. The application was given the address of the first.
struct World {
    network: Network,
    one: Coordinator,
    two: Coordinator,
    pactum: Pactum,
}

impl World {
    async fn start(first: impl Script, second: impl Script) -> Self {
        let network = Network::default();
        let greeting = |number| welcome_naming(incarnation(number), &both());
        let one = Coordinator::listen(&network, &["one:1"], incarnation(1), greeting(1), first);
        let two = Coordinator::listen(&network, &["two:1"], incarnation(2), greeting(2), second);
        let pactum = connect(&network, &["one:1"]).await;
        until(|| pactum.coordinators().len() == 2).await;
        Self { network, one, two, pactum }
    }

    /// A transaction with two branches that the first coordinator owns.
    async fn begun(&self) -> Transaction {
        let transaction = owned_by(&self.pactum, self.one.incarnation).await;
        transaction.context().record_enlisted(branch(2));
        transaction.context().record_enlisted(branch(1));
        transaction
    }

    /// Commits such a transaction in a task. Returns when the call has reached the first coordinator.
    async fn committing(&self) -> (TransactionId, JoinHandle<Result<Outcome, CommitError>>) {
        let transaction = self.begun().await;
        let committing = (transaction.id(), tokio::spawn(transaction.commit().outcome()));
        self.one.wait_for_calls(1).await;
        committing
    }

    /// Kills the first coordinator.
    fn kill_one(&self) {
        self.network.close("one:1");
        self.one.greet(Greeting::Refuse);
    }

    fn kill_two(&self) {
        self.network.close("two:1");
        self.two.greet(Greeting::Refuse);
    }

    /// Checks that both received only this transaction, with the same branches in each commit.
    fn assert_only(&self, id: TransactionId) {
        let calls = [self.one.calls(), self.two.calls()].concat();
        assert_ne!(calls, []);
        for call in &calls {
            assert_eq!(crate::script::id(call), id);
            assert_eq!(branches(call), [branch(1), branch(2)]);
        }
    }
}

async fn connect(network: &Network, authorities: &[&str]) -> Pactum {
    let addresses = authorities.iter().map(|authority| format!("http://{authority}"));
    Pactum::builder_strict(addresses).connector(network.connector()).connect().await.unwrap()
}

async fn owned_by(pactum: &Pactum, owner: Incarnation) -> Transaction {
    // At least half of all gids fall to it. Dropping a transaction without branches sends nothing.
    for _ in 0..1000 {
        let transaction = pactum.begin().await.unwrap();
        if transaction.id().incarnation == owner {
            return transaction;
        }
    }
    panic!("no transaction falls to {owner}")
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_that_another_one_names_is_used() {
    let world = World::start(|_, _| committed(), |_, _| committed()).await;
    assert_eq!(world.pactum.coordinators(), ["http://one:1", "http://two:1"]);
    let transaction = owned_by(&world.pactum, incarnation(2)).await;
    transaction.context().record_enlisted(branch(1));
    let id = transaction.id();
    transaction.commit().await.unwrap();
    assert_eq!(world.two.calls().iter().map(gid).collect::<Vec<_>>(), [id.gid]);
    assert_eq!(world.one.calls(), [], "its owner was there to be asked");
    // New transactions are spread over both, and each is committed at its owner.
    let mut owners = BTreeSet::new();
    for _ in 0..64 {
        owners.insert(world.pactum.begin().await.unwrap().id().incarnation);
    }
    assert_eq!(owners.len(), 2);
}

/// Each coordinator is named by two addresses. Its incarnation shows that it is the same one.
#[tokio::test(start_paused = true)]
async fn coordinators_are_told_apart_by_incarnation_and_not_by_address() {
    let world = World::start(|_, _| committed(), |_, _| committed()).await;
    let aliases = [(incarnation(1), "alias-of-one:1"), (incarnation(2), "alias-of-two:1")];
    let _nobody = world.network.listen(&["alias-of-one:1", "alias-of-two:1"]);
    world.one.greet(welcome_naming(incarnation(1), &aliases));
    world.two.greet(welcome_naming(incarnation(2), &aliases));
    sleep(LONG).await;
    assert_eq!((world.network.dials("alias-of-one:1"), world.network.dials("alias-of-two:1")), (0, 0));
    assert_eq!(world.pactum.coordinators().len(), 2);
    assert_eq!((world.one.opened(), world.two.opened()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_is_let_go_when_nobody_names_it_and_it_cannot_be_reached() {
    let world = World::start(|_, _| committed(), |_, _| committed()).await;
    world.kill_two();
    until(|| world.pactum.coordinators().len() == 1).await;
    sleep(LONG).await;
    let before = world.network.dials("two:1");
    assert!(before > 2, "it is named, so it is tried again");
    world.one.greet(welcome_naming(incarnation(1), &both()[..1]));
    sleep(LONG).await;
    let before = world.network.dials("two:1");
    sleep(LONG).await;
    assert_eq!(world.network.dials("two:1"), before);
    assert_eq!(world.pactum.coordinators(), ["http://one:1"]);
}

/// A4, A5: (a) the owner dies while the decision is being written, and the write succeeds.
#[tokio::test(start_paused = true)]
async fn a_commit_whose_owner_died_is_told_committed_by_another() {
    let world =
        World::start(|_, _| Reply::Silence, |number, _| if number < 9 { pending() } else { committed() })
            .await;
    let (id, commit) = world.committing().await;
    world.kill_one();
    let outcome = commit.await.unwrap().unwrap();
    assert!(outcome.is_committed());
    assert_eq!((world.one.calls().len(), world.two.calls().len()), (1, 10));
    world.assert_only(id);
}

/// A2, A3: (b) the owner dies before it decides, and its transaction is aborted.
#[tokio::test(start_paused = true)]
async fn a_commit_whose_owner_died_is_told_aborted_by_another() {
    let world = World::start(
        |_, _| Reply::Silence,
        |number, _| if number < 3 { pending() } else { aborted(AbortKind::OwnerEnded) },
    )
    .await;
    let (id, commit) = world.committing().await;
    let died = Instant::now();
    world.kill_one();
    let outcome = commit.await.unwrap().unwrap();
    assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::OwnerEnded);
    assert!(died.elapsed() < Duration::from_secs(3), "no delay grows: {:?}", died.elapsed());
    world.assert_only(id);
}

/// Law 5: (c) both die. The error says what to ask about later.
#[tokio::test(start_paused = true)]
async fn a_commit_that_nobody_is_left_to_tell_of_is_unknown() {
    let world = World::start(|_, _| Reply::Silence, |_, _| pending()).await;
    let (id, commit) = world.committing().await;
    world.kill_one();
    world.two.wait_for_calls(1).await;
    world.kill_two();
    let error = commit.await.unwrap().unwrap_err();
    assert_eq!((error.certainty(), error.id()), (Certainty::MayHaveHappened, Some(id)));
    let CommitError::Unknown { branches, .. } = error else { panic!("{error}") };
    assert_eq!(branches.iter().collect::<BTreeSet<_>>(), [branch(1), branch(2)].iter().collect());
    world.assert_only(id);
}

/// A11: (d) the owner returns as another incarnation, and is asked about the old one's transaction.
#[tokio::test(start_paused = true)]
async fn a_commit_is_asked_of_the_next_incarnation_of_its_owner() {
    let world =
        World::start(|number, _| if number == 0 { Reply::Silence } else { committed() }, |_, _| pending())
            .await;
    world.kill_two();
    until(|| world.pactum.coordinators().len() == 1).await;
    let (id, commit) = world.committing().await;
    world.one.greet(Greeting::Refuse);
    until(|| world.pactum.coordinators().is_empty()).await;
    world.one.greet(welcome(Some(incarnation(3)), Gid::NIL));
    assert!(commit.await.unwrap().unwrap().is_committed());
    assert_eq!(world.one.calls().len(), 2);
    world.assert_only(id);
}

/// A10: the owner hangs with its stream open. Another coordinator must be asked while there is time left.
#[tokio::test(start_paused = true)]
async fn an_owner_that_hangs_is_passed_over() {
    let world = World::start(|_, _| Reply::Silence, |_, _| aborted(AbortKind::OwnerEnded)).await;
    let addresses = ["http://one:1", "http://two:1"];
    let hasty =
        Pactum::builder_strict(addresses).connector(world.network.connector()).grace(Duration::from_secs(3));
    let hasty = hasty.connect().await.unwrap();
    until(|| hasty.coordinators().len() == 2).await;
    let transaction = loop {
        // Shorter than the wait for an answer if there is only one coordinator.
        let transaction = hasty.begin().timeout(Duration::from_secs(10)).await.unwrap();
        if transaction.id().incarnation == world.one.incarnation {
            break transaction;
        }
    };
    transaction.context().record_enlisted(branch(1));
    transaction.context().record_enlisted(branch(2));
    let id = transaction.id();
    let outcome = transaction.commit().outcome().await.unwrap();
    assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::OwnerEnded);
    world.assert_only(id);
}

#[tokio::test(start_paused = true)]
async fn a_slow_branch_does_not_make_a_decided_outcome_unknown() {
    let waits_for_branches = |_: usize, call: &Call| {
        let is_hasty = matches!(call, Call::Commit(request) if request.wait() == v1::Wait::Decision);
        if is_hasty { committed() } else { Reply::Silence }
    };
    let world = World::start(|_, _| Reply::Silence, waits_for_branches).await;
    world.begun().await.commit().await.unwrap();
}

/// A6: the lease of a dead owner can last for any time. Once it has expired the answer must come at once.
#[tokio::test(start_paused = true)]
async fn a_definite_answer_is_not_waited_for_longer_the_later_it_comes() {
    for seconds in [2, 3, 5, 8, 9, 13, 17, 21] {
        let known_at = Instant::now() + Duration::from_secs(seconds);
        let second = move |_: usize, _: &Call| {
            if Instant::now() < known_at { pending() } else { aborted(AbortKind::OwnerEnded) }
        };
        let world = World::start(|_, _| Reply::Silence, second).await;
        let (_, commit) = world.committing().await;
        world.kill_one();
        let outcome = commit.await.unwrap().unwrap();
        assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::OwnerEnded);
        let late = Instant::now().duration_since(known_at);
        assert!(late <= Duration::from_millis(600), "{late:?} late after {seconds} s");
    }
}

/// A coordinator that answers *undecided* is not the only one asked, because another may know more.
#[tokio::test(start_paused = true)]
async fn who_knows_nothing_is_not_the_only_one_asked() {
    let world = World::start(|_, _| pending(), |_, _| aborted(AbortKind::OwnerEnded)).await;
    let transaction = world.begun().await;
    let id = transaction.id();
    let outcome = transaction.commit().outcome().await.unwrap();
    assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::OwnerEnded);
    assert_eq!(world.two.calls().len(), 1);
    world.assert_only(id);
}

/// H2: if the owner of a one-shot transaction dies, it is never run a second time. The others get the same
/// gid and body, which for them is only a look-up. No new gid is made.
#[tokio::test(start_paused = true)]
async fn a_submit_whose_owner_died_is_asked_about_and_never_submitted_anew() {
    let second = |number: usize, _: &Call| match number {
        0..4 => pending(),
        _ => Reply::Outcome(TransactionOutcome::NoRecord),
    };
    let network = Network::default();
    let greeting = welcome_naming(incarnation(1), &both());
    let one = Coordinator::listen(&network, &["one:1"], incarnation(1), greeting, |_, _| Reply::Silence);
    // This one takes no new transactions, so that the first one owns this.
    let two = Coordinator::listen(&network, &["two:1"], incarnation(2), welcome(None, Gid::NIL), second);
    let pactum = connect(&network, &["one:1", "two:1"]).await;
    until(|| pactum.coordinators().len() == 2).await;
    let submit = tokio::spawn(pactum.submit().operation("bank-a", "debit", "1").outcome());
    let [Call::Submit(first)] = &one.wait_for_calls(1).await[..] else { panic!("not one submit") };
    network.close("one:1");
    one.greet(Greeting::Refuse);
    // From here on another owner is available, and a new gid would be possible.
    two.greet(welcome(Some(incarnation(2)), Gid::NIL));
    let error = submit.await.unwrap().unwrap_err();
    assert!(matches!(error, CommitError::NoRecord { .. }), "{error}");
    assert_eq!(error.certainty(), Certainty::MayHaveHappened);
    let without_time = |submit: &v1::SubmitRequest| v1::SubmitRequest { timeout: None, ..submit.clone() };
    for call in two.calls() {
        let Call::Submit(again) = &call else { panic!("{call:?}") };
        assert_eq!(without_time(again), without_time(first));
    }
    assert_eq!(two.calls().len(), 5);
}

/// Two given addresses lead to one coordinator. One stream is kept, and the other address waits.
#[tokio::test(start_paused = true)]
async fn of_two_given_addresses_of_one_coordinator_one_waits_in_reserve() {
    let network = Network::default();
    let greeting = || welcome(Some(incarnation(1)), Gid::NIL);
    let of_one = incarnation(1);
    // One coordinator with two addresses.
    let front = Coordinator::listen(&network, &["a:1"], of_one, greeting(), |_, _| Reply::Silence);
    let back = Coordinator::listen(&network, &["b:1"], of_one, greeting(), |_, _| committed());
    let pactum = connect(&network, &["a:1", "b:1"]).await;
    sleep(LONG).await;
    assert_eq!(pactum.coordinators().len(), 1);
    assert_eq!((front.opened(), back.opened()), (1, 1), "each was looked at once, and one is kept");
    let doors = if pactum.coordinators() == ["http://a:1"] { [&front, &back] } else { [&back, &front] };
    let [kept, reserve] = doors;

    kept.greet(Greeting::Refuse);
    until(|| pactum.coordinators() == [reserve.address.as_str()]).await;
    // The first address is back, and now waits in its turn.
    kept.greet(greeting());
    sleep(LONG).await;
    assert_eq!(pactum.coordinators(), [reserve.address.as_str()]);
    assert_eq!(kept.opened(), 2, "once more to see whom it leads to");

    // It takes over again. The other address now leads to another coordinator, so both are used.
    reserve.greet(Greeting::Refuse);
    until(|| pactum.coordinators() == [kept.address.as_str()]).await;
    reserve.greet(welcome(Some(incarnation(2)), Gid::NIL));
    until(|| pactum.coordinators().len() == 2).await;

    // That coordinator now gets the incarnation of the first, on the open stream.
    reserve.greet(greeting());
    until(|| pactum.coordinators() == [kept.address.as_str()]).await;
}

/// Every coordinator gives the same outcome to every application.
#[tokio::test(start_paused = true)]
async fn an_outcome_is_asked_of_anybody_when_its_owner_is_gone() {
    let world = World::start(|_, _| Reply::Silence, |_, _| committed()).await;
    let id = world.begun().await.id();
    world.kill_one();
    until(|| world.pactum.coordinators() == ["http://two:1"]).await;
    let standing = world.pactum.outcome(id, [branch(1), branch(2)]).await.unwrap();
    let read_only = false;
    let expected = Outcome::Committed { read_only, unfinished: Vec::new(), heuristic: None };
    assert_eq!(standing, pactum::Standing::Decided(expected));
    let asked = world.two.calls();
    assert!(asked.iter().any(|call| matches!(call, Call::GetTransaction(_)) && gid(call) == id.gid));
}
