//! A scripted participant, which sends and receives the protocol's messages.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Mutex;

use pactum_proto::batches::Entries;
use pactum_proto::v1::coordinator_message::Message as Down;
use pactum_proto::v1::participant_message::Message as Up;
use pactum_proto::{features, v1};
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{Node, evidence, finished, soon, until, yes};

/// A participant that the test controls.
pub struct Participant {
    pub instance: Uuid,
    pub resource: String,
    pub marker: bool,
    pub welcome: v1::Welcome,
    up: mpsc::Sender<Entries>,
    pub(super) down: Streaming<v1::AttachResponse>,
    waiting: VecDeque<Down>,
    ended: Mutex<BTreeSet<Vec<u8>>>,
    voted: Mutex<Vec<v1::Vote>>,
}

impl Participant {
    pub async fn attach(node: &Node, instance: Uuid, resources: &[(&str, bool)]) -> Result<Self, Status> {
        Self::attach_saying(node, instance, resources, |_| {}).await
    }

    /// Attaches with a modified Hello.
    pub async fn attach_saying(
        node: &Node,
        instance: Uuid,
        resources: &[(&str, bool)],
        change: impl FnOnce(&mut v1::Hello),
    ) -> Result<Self, Status> {
        let resources_of = resources.iter().map(|(resource, marker)| v1::Registration {
            resource: (*resource).to_owned(),
            identity: format!("{resource}-identity"),
            marker: *marker,
            ..v1::Registration::default()
        });
        let mut hello = v1::Hello {
            instance: instance.as_bytes().to_vec(),
            resources: resources_of.collect(),
            version: "test".to_owned(),
            ..v1::Hello::default()
        };
        hello.features = features::known();
        change(&mut hello);
        let hello = v1::ParticipantMessage { message: Some(Up::Hello(hello)) }.encode_to_vec();
        let (up, down) = node.open_stream("/pactum.v1.ParticipantsService/Attach").await?;
        up.send(Entries { entries: vec![hello.into()] }).await.unwrap();
        let mut participant = Self {
            instance,
            resource: resources[0].0.to_owned(),
            marker: resources[0].1,
            welcome: v1::Welcome::default(),
            up,
            down,
            waiting: VecDeque::new(),
            ended: Mutex::default(),
            voted: Mutex::default(),
        };
        match participant.receive().await? {
            Some(Down::Welcome(welcome)) => participant.welcome = welcome,
            other => panic!("a welcome comes first, not {other:?}"),
        }
        Ok(participant)
    }

    pub async fn send(&self, message: Up) {
        self.send_encoded(&[v1::ParticipantMessage { message: Some(message) }.encode_to_vec()]).await;
    }

    /// Sends encoded messages in one batch, valid or not.
    pub async fn send_encoded(&self, messages: &[Vec<u8>]) {
        self.up.send(Entries { entries: messages.iter().cloned().map(Into::into).collect() }).await.unwrap();
    }

    /// The next message of any kind; `None` when the stream has ended normally.
    pub async fn receive(&mut self) -> Result<Option<Down>, Status> {
        loop {
            if let Some(message) = self.waiting.pop_front() {
                return Ok(Some(message));
            }
            match soon("a message", self.down.message()).await? {
                Some(batch) => {
                    self.waiting.extend(batch.messages.into_iter().filter_map(|message| message.message));
                }
                None => return Ok(None),
            }
        }
    }

    /// The next message, without Welcomes and without orders that were already acknowledged.
    pub async fn next(&mut self) -> Down {
        loop {
            match self.receive().await.unwrap() {
                Some(Down::Welcome(_)) => {}
                // Orders that we acknowledged may be repeated.
                Some(Down::Commit(v1::Commit { id, .. }) | Down::Abort(v1::Abort { id, .. }))
                    if self.ended.lock().unwrap().contains(&id.as_ref().unwrap().gid) => {}
                Some(Down::Prepare(prepare)) if self.has_answered(&prepare) => {}
                Some(message) => return message,
                None => panic!("the stream ended"),
            }
        }
    }

    pub fn branch(&self, number: u64) -> v1::Branch {
        v1::Branch {
            id: number,
            resource: self.resource.clone(),
            instance: self.instance.as_bytes().to_vec(),
            marker: self.marker,
        }
    }

    /// Enlists a branch. Returns the error, if any.
    pub async fn try_enlist(
        &mut self,
        id: &v1::TransactionId,
        number: u64,
    ) -> (v1::Branch, Option<v1::CallError>) {
        let branch = self.branch(number);
        let enlist = v1::Enlist {
            call_id: number,
            id: Some(id.clone()),
            branch: Some(branch.clone()),
            time_left: None,
        };
        self.send(Up::Enlist(enlist)).await;
        loop {
            match self.next().await {
                Down::EnlistAnswer(answer) => {
                    assert_eq!(answer.call_id, number);
                    return (branch, answer.error);
                }
                // The order to abort may come before or after the refusal of an enlistment.
                Down::Abort(_) | Down::Examine(_) => {}
                // Repeated for an earlier transaction, which the test leaves without a vote.
                Down::Prepare(prepare) if prepare.id.as_ref() != Some(id) => {}
                other => panic!("an answer was expected, not {other:?}"),
            }
        }
    }

    pub async fn enlist(&mut self, id: &v1::TransactionId, number: u64) -> v1::Branch {
        let (branch, error) = self.try_enlist(id, number).await;
        assert_eq!(error, None);
        branch
    }

    pub async fn prepare(&mut self) -> v1::Prepare {
        loop {
            match self.next().await {
                Down::Prepare(prepare) => return prepare,
                // This participant does not answer operators' questions.
                Down::Examine(_) => {}
                other => panic!("a Prepare was expected, not {other:?}"),
            }
        }
    }

    pub async fn vote(&self, prepare: &v1::Prepare, vote: v1::vote::Vote) {
        let vote = v1::Vote { id: prepare.id.clone(), branch: prepare.branch.clone(), vote: Some(vote) };
        self.voted.lock().unwrap().push(vote.clone());
        self.send(Up::Vote(vote)).await;
    }

    fn has_answered(&self, prepare: &v1::Prepare) -> bool {
        self.voted.lock().unwrap().iter().any(|vote| vote.id == prepare.id && vote.branch == prepare.branch)
    }

    /// Waits for Prepare, and sends this vote.
    pub async fn answer_prepare(&mut self, vote: v1::vote::Vote) -> v1::Prepare {
        let prepare = self.prepare().await;
        self.vote(&prepare, vote).await;
        prepare
    }

    pub async fn vote_commit(&mut self) -> v1::Prepare {
        self.answer_prepare(yes()).await
    }

    /// Asks for the decision about a branch that is prepared as execution 1.
    pub async fn inquire(&self, id: &v1::TransactionId, branch: &v1::Branch) {
        let (id, branch) = (Some(id.clone()), Some(branch.clone()));
        self.send(Up::Inquiry(v1::Inquiry { id, branch, evidence: Some(evidence("1")) })).await;
    }

    /// Waits for an operator's question. Repeated orders are skipped.
    pub async fn question(&mut self) -> v1::Examine {
        loop {
            match self.next().await {
                Down::Examine(examine) => return examine,
                Down::Prepare(_) | Down::Commit(_) | Down::Abort(_) => {}
                other => panic!("a question was expected, not {other:?}"),
            }
        }
    }

    /// Reads the stream until its error.
    pub async fn end_of_stream(&mut self) -> Status {
        loop {
            match self.receive().await {
                Ok(message) => assert!(message.is_some(), "the stream ended without a reason"),
                Err(status) => return status,
            }
        }
    }

    pub async fn finished(&self, id: &v1::TransactionId, branch: &v1::Branch, outcome: v1::BranchOutcome) {
        self.ended.lock().unwrap().insert(id.gid.clone());
        self.send(finished(id, branch, outcome)).await;
    }

    /// Waits for Commit, and acknowledges it.
    pub async fn ack_commit(&mut self, id: &v1::TransactionId, branch: &v1::Branch) -> v1::Commit {
        loop {
            match self.next().await {
                Down::Commit(commit) if commit.id.as_ref() == Some(id) => {
                    self.finished(id, branch, v1::BranchOutcome::Committed).await;
                    return commit;
                }
                // A Prepare that was repeated before our vote arrived, or an operator's question.
                Down::Prepare(_) | Down::Examine(_) => {}
                other => panic!("a Commit was expected, not {other:?}"),
            }
        }
    }

    /// Waits for Abort, and acknowledges it.
    pub async fn ack_abort(&mut self, id: &v1::TransactionId, branch: &v1::Branch) {
        loop {
            match self.next().await {
                Down::Abort(abort) if abort.id.as_ref() == Some(id) => {
                    return self.finished(id, branch, v1::BranchOutcome::Aborted).await;
                }
                Down::Prepare(_) | Down::Examine(_) => {}
                other => panic!("an Abort was expected, not {other:?}"),
            }
        }
    }

    /// Disconnects, and waits until the coordinator has noticed.
    pub async fn leave(self, node: &Node) {
        let resource = self.resource.clone();
        drop(self);
        until("the participant's leave", async || {
            node.participants().await.iter().all(|participant| participant.resource != resource)
        })
        .await;
    }
}
