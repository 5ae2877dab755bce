//! The service that participants attach to. One task reads each stream.

use std::sync::Arc;

use pactum_core::id::{Branch, Gid, Incarnation};
use pactum_proto::error::{ErrorCode, status};
use pactum_proto::hello::Hello;
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as ToParticipant;
use pactum_proto::v1::participant_message::Message;
use pactum_proto::v1::participants_service_server::ParticipantsService;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::check;
use crate::cluster::{Shared, Site, Stream};
use crate::journal::Event;
use crate::words;

/// Serves one of the coordinators.
pub(crate) struct Service {
    pub(crate) site: Site,
    pub(crate) shared: Arc<Shared>,
}

#[tonic::async_trait]
impl ParticipantsService for Service {
    type AttachStream = ReceiverStream<Result<v1::AttachResponse, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<v1::AttachRequest>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let (to, responses) = mpsc::channel(64);
        tokio::spawn(serve(self.site, Arc::clone(&self.shared), request.into_inner(), to));
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}

async fn serve(
    site: Site,
    shared: Arc<Shared>,
    mut requests: Streaming<v1::AttachRequest>,
    to: mpsc::Sender<Result<v1::AttachResponse, Status>>,
) {
    let first = requests.message().await.ok().flatten().map_or_default(|batch| batch.messages);
    let mut first = first.into_iter().map(|message| message.message);
    let Some(Some(Message::Hello(hello))) = first.next() else {
        let seen = "the first message was another one".to_owned();
        shared.complain(None, "hello", "a Hello as the first message on the stream", seen);
        drop(to.send(Err(Status::invalid_argument("the first message must be a hello"))).await);
        return;
    };
    if let Err(refusal) = Hello::try_from(hello.clone()) {
        shared.complain(None, "hello", "a valid Hello", refusal.to_string());
    }
    let (stream, older) = shared.attach(site, hello, to);
    if let Some(older) = older {
        older.end(status(ErrorCode::StreamSuperseded, "a newer stream took its place", None)).await;
    }
    stream.send_raw(vec![Some(shared.welcome(site))]).await;
    shared.journal.add(None, Event::Attached(site));
    for message in first {
        hear(&shared, &stream, message).await;
    }
    while let Ok(Some(batch)) = requests.message().await {
        for message in batch.messages {
            hear(&shared, &stream, message.message).await;
        }
    }
    shared.detach(stream.number);
    shared.journal.add(None, Event::Detached(site));
}

const FORM: &str = "valid-messages";
const FORM_EXPECTED: &str = "messages that a coordinator accepts";

/// Checks and notes a message, and answers it if the rule does not.
async fn hear(shared: &Shared, stream: &Stream, message: Option<Message>) {
    let Some(message) = message else {
        let seen = "an empty message, or one of an unknown kind".to_owned();
        return shared.complain(None, FORM, FORM_EXPECTED, seen);
    };
    let (gid, branch) = match check::message(&message) {
        Ok(named) => named.unzip(),
        Err(refusal) => {
            let seen = format!("{}.{refusal}, in: {}", words::kind(&message), words::heard(&message));
            return shared.complain(None, FORM, FORM_EXPECTED, seen);
        }
    };
    let heard = Event::Heard { site: stream.site, message: message.clone() };
    shared.journal.add(gid, heard);
    let (Some(gid), Some(branch)) = (gid, branch) else { return };
    if !stream.hello.resources.iter().any(|known| known.resource == branch.resource.as_str()) {
        let seen =
            format!("{}: the stream's Hello has no resource {}", words::kind(&message), branch.resource);
        return shared.complain(Some(gid), FORM, FORM_EXPECTED, seen);
    }
    match &message {
        Message::Enlist(enlist) => enlisted(shared, stream, gid, &branch, enlist).await,
        Message::Inquiry(_) => {
            if let Some(answer) = shared.answer_of(gid) {
                let id = id_of(&message);
                let answer = v1::InquiryAnswer { id, branch: branch.id.number(), answer: Some(answer) };
                stream.send(&shared.journal, Some(gid), vec![ToParticipant::InquiryAnswer(answer)]).await;
            }
        }
        Message::Vote(_) => {
            let known = shared.known(gid, &branch);
            if known.as_ref().is_some_and(|known| *known != branch) {
                let seen = "vote.branch: its instance or marker differs".to_owned();
                let expected = "the branch with all fields, as in the message that is answered";
                shared.complain(Some(gid), FORM, expected, seen);
            }
        }
        Message::Hello(_)
        | Message::Finished(_)
        | Message::Failed(_)
        | Message::RegisterAnswer(_)
        | Message::Examined(_)
        | Message::OverruleAnswer(_)
        | Message::Draining(_)
        | Message::LockWaits(_) => {}
    }
}

fn id_of(message: &Message) -> Option<v1::TransactionId> {
    if let Message::Inquiry(inquiry) = message { inquiry.id.clone() } else { None }
}

async fn enlisted(shared: &Shared, stream: &Stream, gid: Gid, branch: &Branch, enlist: &v1::Enlist) {
    let owner = enlist.id.as_ref().and_then(|id| Incarnation::from_slice(&id.incarnation).ok());
    let mut error = None;
    if owner != Some(shared.incarnation(stream.site)) {
        let seen = format!("an Enlist at {}, which is another one", stream.site);
        shared.complain(Some(gid), "enlist-at-owner", "an Enlist at the transaction's coordinator", seen);
        error =
            Some(v1::CallError { code: 5, message: "not my transaction".into(), ..v1::CallError::default() });
    } else if branch.instance.as_uuid().as_bytes()[..] != stream.hello.instance[..] {
        let seen = "enlist.branch.instance: it is not that of the stream's Hello".to_owned();
        shared.complain(Some(gid), FORM, FORM_EXPECTED, seen);
    }
    shared.know(gid, branch);
    if !shared.is_held(gid) {
        let answer = ToParticipant::EnlistAnswer(v1::EnlistAnswer { call_id: enlist.call_id, error });
        stream.send(&shared.journal, Some(gid), vec![answer]).await;
    }
}
