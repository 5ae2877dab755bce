//! Random sequences of valid and malformed messages. Afterwards a new transaction commits, and other participants were
//! not affected.

use pactum_proto::v1;
use pactum_proto::v1::participant_message::Message as Up;
use prost::Message as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{commits, of_a_later_version};
use crate::common::{Node, Participant, evidence};

const SEEDS: u64 = 12;
const BATCHES: usize = 40;

struct Speaker<'a> {
    rng: StdRng,
    ids: &'a [v1::TransactionId],
    own: v1::Branch,
    other: v1::Branch,
}

impl Speaker<'_> {
    fn one_of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.rng.random_range(0..all.len())].clone()
    }

    fn id(&mut self) -> Option<v1::TransactionId> {
        let id = self.one_of(self.ids);
        let short = v1::TransactionId { gid: vec![1; 15], ..id.clone() };
        let last = v1::TransactionId { gid: vec![0xff; 16], ..id.clone() };
        self.one_of(&[Some(id.clone()), Some(id), Some(short), Some(last), None])
    }

    fn branch(&mut self) -> Option<v1::Branch> {
        let own = v1::Branch { id: self.rng.random_range(1..4), ..self.own.clone() };
        let unnamed = v1::Branch { resource: "Bank A".to_owned(), ..own.clone() };
        self.one_of(&[Some(own.clone()), Some(own), Some(self.other.clone()), Some(unnamed), None])
    }

    fn message(&mut self) -> Vec<u8> {
        use v1::register_answer::Register;
        use v1::vote::Vote;
        let (id, branch) = (self.id(), self.branch());
        let unheard = v1::AbortReason { kind: 99, ..v1::AbortReason::default() };
        let message = match self.rng.random_range(0..10) {
            0 => Up::Enlist(v1::Enlist { call_id: self.rng.random_range(0..9), id, branch, time_left: None }),
            1 | 2 => {
                let votes = [
                    None,
                    Some(Vote::Commit(evidence("1"))),
                    Some(Vote::ReadOnly(true)),
                    Some(Vote::Abort(unheard)),
                ];
                Up::Vote(v1::Vote { id, branch, vote: self.one_of(&votes) })
            }
            3 => Up::Finished(v1::Finished { id, branch, outcome: self.rng.random_range(-1..9) }),
            4 => Up::Failed(v1::Failed { id, branch, message: "x".repeat(600) }),
            5 => {
                let answers = [
                    None,
                    Some(Register::Unknown(true)),
                    Some(Register::Committed(false)),
                    Some(Register::Committed(true)),
                ];
                Up::RegisterAnswer(v1::RegisterAnswer { id, branch, register: self.one_of(&answers) })
            }
            6 => {
                let evidence = self.one_of(&[None, Some(evidence("1")), Some(v1::Evidence::default())]);
                Up::Inquiry(v1::Inquiry { id, branch, evidence })
            }
            7 => Up::OverruleAnswer(v1::OverruleAnswer {
                presence: self.rng.random_range(0..9),
                ..Default::default()
            }),
            8 => Up::Hello(v1::Hello::default()),
            _ => return of_a_later_version(),
        };
        let mut encoded = v1::ParticipantMessage { message: Some(message) }.encode_to_vec();
        // Damages some messages.
        if self.rng.random_ratio(1, 8) && !encoded.is_empty() {
            let at = self.rng.random_range(0..encoded.len());
            encoded[at] = self.rng.random();
        }
        encoded
    }
}

#[tokio::test]
async fn whatever_a_participant_says_others_commit_and_notice_nothing() {
    for seed in 0..SEEDS {
        let (node, mut good, mut bad) = Node::with_banks().await;
        let mut ids = Vec::new();
        for _ in 0..4 {
            ids.push(node.draw().await);
        }
        // The other participant has an open transaction meanwhile.
        let (open, [branch]) = node.begin([&mut good]).await;
        let rng = StdRng::seed_from_u64(seed);
        let mut speaker = Speaker { rng, ids: &ids, own: bad.branch(1), other: good.branch(1) };
        for _ in 0..BATCHES {
            let count = speaker.rng.random_range(0..8);
            let batch: Vec<Vec<u8>> = (0..count).map(|_| speaker.message()).collect();
            bad.send_encoded(&batch).await;
        }
        until_heard(&mut bad, &node).await;
        // `good` fails the test if a message is not about its own two transactions.
        let commit = node.commit(&open, &[&branch], v1::Wait::Finished);
        good.vote_commit().await;
        good.ack_commit(&open, &branch).await;
        let outcome = commit.await.unwrap().unwrap();
        assert_eq!(outcome.state(), v1::OutcomeState::Committed, "seed {seed}");
        commits(&node, &mut good).await;
    }
}

/// Waits until all messages have been handled, and checks that the stream still works: a new branch can enlist.
async fn until_heard(bad: &mut Participant, node: &Node) {
    use pactum_proto::v1::coordinator_message::Message as Down;
    let enlist = v1::Enlist {
        call_id: 1000,
        id: Some(node.draw().await),
        branch: Some(bad.branch(9)),
        time_left: None,
    };
    bad.send(Up::Enlist(enlist)).await;
    loop {
        let told = bad.receive().await.unwrap().expect("the stream lives");
        if let Down::EnlistAnswer(v1::EnlistAnswer { call_id: 1000, error }) = told {
            return assert_eq!(error, None);
        }
    }
}
