//! One stream to one coordinator: opens, serves and closes it.
//!
//! The first message says who we are. The driver gets everything that arrives. If the coordinator reads too
//! slowly, the stream is ended, so that memory stays limited.
//!
//! If the participant stops on purpose, its last message is `Draining`. Otherwise operators are told that it has vanished.

use std::pin::pin;
use std::sync::Arc;

use futures::TryStreamExt as _;
use pactum_core::id::{Incarnation, ResourceName};
use pactum_core::participant::SessionId;
use pactum_proto::error::{ErrorCode, ErrorFacts};
use pactum_proto::v1;
use pactum_proto::values::CoordinatorMessage;
use pactum_timers::sdk::SESSION_CLOSE;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::attachment::Attachment;
use super::batch::{BATCH_MESSAGES_MAX, Outgoing, cut, step};
use super::status::SessionState;
use super::wire::{self, Clock, Incoming, Malformed, Welcome};
use crate::error::chain;
use crate::observe::Step;
use crate::participant::erased::DynResource;
use crate::participant::health::checks::recheck;
use crate::participant::health::reports::report;
use crate::participant::resource::Registration;
use crate::participant::state::Input;
use crate::transport::endpoint::Target;
use crate::transport::here::{Connection, Responses};

/// The most messages that wait for one stream. With more, the coordinator reads too slowly. The stream is
/// then ended and its messages are dropped, which the protocol handles like any lost message.
const OUTBOX_MAX: usize = 16_384;

/// The most batches that wait in the transport. One keeps it busy, and the messages that arrive meanwhile
/// form a larger batch.
const BATCHES_AHEAD: usize = 1;

/// One open stream.
pub(in crate::participant) struct Stream {
    session: SessionId,
    connection: Connection,
    requests: mpsc::Sender<Vec<Outgoing>>,
    responses: Responses<Vec<CoordinatorMessage>>,
    /// Messages that arrived with the Welcome.
    first: Vec<Result<Incoming, Malformed>>,
    pub(in crate::participant) welcome: Welcome,
    headers: tonic::metadata::MetadataMap,
}

/// Why a stream ended or could not be opened.
pub(in crate::participant) enum StreamEnd {
    /// The participant is stopping.
    Stopped,
    /// A resource that was left out has passed its check.
    Again(ResourceName, Registration),
    /// The connection failed.
    Broken(String),
    /// We opened another stream to the same coordinator.
    Superseded(String),
}

impl From<tonic::Status> for StreamEnd {
    fn from(status: tonic::Status) -> Self {
        let problem = chain(&status);
        if ErrorFacts::from_status(&status).known() == Some(ErrorCode::StreamSuperseded) {
            return Self::Superseded(problem);
        }
        Self::Broken(problem)
    }
}

fn broken(problem: impl Into<String>) -> StreamEnd {
    StreamEnd::Broken(problem.into())
}

impl Stream {
    /// Opens a stream, introduces this participant, and waits for the Welcome.
    pub(in crate::participant) async fn open(
        target: &Target,
        hello: v1::ParticipantMessage,
        session: SessionId,
        clock: Clock,
        stop: &CancellationToken,
    ) -> Result<Self, StreamEnd> {
        let opening = async {
            let connection = stop.run_until_cancelled(target.connect()).await.ok_or(StreamEnd::Stopped)?;

            // A coordinator that gets the Hello must also hear of a stop, so its Welcome gets a moment.
            let given_up = async {
                stop.cancelled().await;
                sleep(SESSION_CLOSE.get()).await;
            };
            tokio::select! {
                biased;
                greeted = Self::greet(connection.map_err(broken)?, hello, session, clock) => greeted,
                () = given_up => Err(StreamEnd::Stopped),
            }
        };
        opening.await.map_err(|end| match end {
            _ if stop.is_cancelled() => StreamEnd::Stopped,
            StreamEnd::Broken(problem) => StreamEnd::Broken(target.why(problem)),
            end @ (StreamEnd::Stopped | StreamEnd::Again(..) | StreamEnd::Superseded(_)) => end,
        })
    }

    async fn greet(
        connection: Connection,
        hello: v1::ParticipantMessage,
        session: SessionId,
        clock: Clock,
    ) -> Result<Self, StreamEnd> {
        let (requests, outgoing) = mpsc::channel(BATCHES_AHEAD);
        requests.try_send(vec![hello.into()]).map_err(|error| broken(error.to_string()))?;
        let (headers, mut responses, _) = connection.attach(outgoing).await?.into_parts();
        let first = responses.try_next().await?;
        let first = first.ok_or_else(|| broken("the coordinator ended the stream at once"))?;
        let no_welcome = || broken("the stream did not open with a Welcome");
        let mut first = wire::batch(first, session, clock.now()).into_iter();
        let welcome = match first.next().ok_or_else(no_welcome)? {
            Ok(Incoming::Welcome(welcome)) => welcome,
            Ok(_) => return Err(no_welcome()),
            Err(error) => return Err(broken(error.to_string())),
        };
        let first = first.collect();
        Ok(Self { session, connection, requests, responses, first, welcome, headers })
    }
}

impl Attachment {
    /// Serves one stream until it ends. Sets `led_to` to the coordinator's latest incarnation.
    pub(in crate::participant) async fn serve(
        &self,
        stream: Stream,
        left_out: Vec<Arc<dyn DynResource>>,
        led_to: &mut Option<Incarnation>,
    ) -> StreamEnd {
        let Stream { session, connection, requests, mut responses, first, welcome, headers } = stream;
        self.shared.availabilities.patience.learn(&headers);
        info!(address = self.address, session = session.0, incarnation = ?welcome.incarnation, "attached to the coordinator");
        let (outbox, mut waiting) = mpsc::channel(OUTBOX_MAX);
        let attached = Input::Attached { session, place: self.place, welcome: welcome.clone(), outbox };
        if self.stop.is_cancelled() || self.shared.inputs.send(attached).await.is_err() {
            self.close(requests, responses, waiting, Vec::new()).await;
            return StreamEnd::Stopped;
        }
        self.shared.connections.lock().insert(session, connection.clone());
        *led_to = welcome.incarnation.or(*led_to);
        self.note(SessionState::Attached { incarnation: welcome.incarnation });
        self.record_members(&welcome);
        self.shared.attached.send_modify(|times| *times += 1);

        let mut end = self.take_in(session, first, led_to).await.err();
        let recheck =
            recheck(left_out, |problem| report(connection.clone(), self.shared.instance, vec![problem]));
        tokio::pin!(recheck);
        let mut stopped = pin!(self.stop.cancelled());
        let mut batch: Vec<Outgoing> = Vec::new();
        let mut taken: Vec<Step> = Vec::new();
        let end = loop {
            if let Some(end) = end.take() {
                break end;
            }
            tokio::select! {
                () = &mut stopped => break StreamEnd::Stopped,
                response = responses.try_next() => {
                    end = match response {
                        Ok(Some(response)) => {
                            let messages = wire::batch(response, session, self.clock.now());
                            self.take_in(session, messages, led_to).await.err()
                        }
                        Ok(None) => Some(broken("the coordinator ended the stream")),
                        Err(status) => Some(status.into()),
                    };
                }
                count = waiting.recv_many(&mut batch, BATCH_MESSAGES_MAX), if batch.is_empty() => {
                    if count == 0 {
                        // The driver closed its end. The coordinator reads too slowly, or the driver has stopped.
                        let slow = || broken("the coordinator reads too slowly");
                        end = Some(if self.stop.is_cancelled() { StreamEnd::Stopped } else { slow() });
                    }
                }
                permit = requests.reserve(), if !(batch.is_empty() && taken.is_empty()) => match permit {
                    Ok(permit) => {
                        // There is room again, so the transport has taken the previous messages.
                        self.tell_taken(&mut taken).await;
                        while batch.len() < BATCH_MESSAGES_MAX
                            && let Ok(message) = waiting.try_recv()
                        {
                            batch.push(message);
                        }
                        if !batch.is_empty() {
                            let messages = cut(&mut batch);
                            if self.observer.looks() {
                                taken = messages.iter().filter_map(step).collect();
                            }
                            permit.send(messages);
                        }
                    }
                    // The transport closes this end before the responses end. The responses say why.
                    Err(_closed) => {
                        let rest = timeout(SESSION_CLOSE.get(), responses.try_next()).await;
                        end = Some(match rest {
                            Ok(Err(status)) => status.into(),
                            _ => broken("the stream was closed"),
                        });
                    }
                },
                (name, registration) = &mut recheck => break StreamEnd::Again(name, registration),
            }
        };
        self.shared.connections.lock().remove(&session);
        if matches!(end, StreamEnd::Stopped | StreamEnd::Again(..)) {
            self.close(requests, responses, waiting, batch).await;
        }
        self.shared.told.send_if_modified(|told| told.remove(&self.place).is_some());
        // Nothing more arrives on this stream, and the next one is opened only after this.
        self.shared.inputs.send(Input::Detached { session }).await.ok();
        end
    }

    /// Reports to an observer what the transport has taken. The connection's task runs first, so that the
    /// message is sent even if the observer kills the process.
    async fn tell_taken(&self, taken: &mut Vec<Step>) {
        const TURNS: usize = 16;
        if taken.is_empty() {
            return;
        }
        for _ in 0..TURNS {
            yield_now().await;
        }
        for step in taken.drain(..) {
            self.observer.see(&step);
        }
    }

    /// Gives a batch of messages to the driver. Leaves out invalid ones.
    async fn take_in(
        &self,
        session: SessionId,
        messages: Vec<Result<Incoming, Malformed>>,
        led_to: &mut Option<Incarnation>,
    ) -> Result<(), StreamEnd> {
        let mut read = Vec::with_capacity(messages.len());
        let mut broken = None;
        for message in messages {
            match message {
                Ok(Incoming::Welcome(welcome)) => {
                    if let Err(problem) = self.check_cluster(&welcome) {
                        broken = Some(StreamEnd::Broken(problem));
                        break;
                    }
                    *led_to = welcome.incarnation.or(*led_to);
                    self.note(SessionState::Attached { incarnation: welcome.incarnation });
                    self.record_members(&welcome);
                    read.push(Incoming::Welcome(welcome));
                }
                Ok(incoming) => read.push(incoming),
                // The others are not affected. If this one needs an answer, the coordinator repeats it.
                Err(error) => warn!(address = self.address, %error, "a message was refused"),
            }
        }
        if !read.is_empty() && self.shared.inputs.send(Input::Came { session, messages: read }).await.is_err()
        {
            return Err(StreamEnd::Stopped);
        }
        broken.map_or(Ok(()), Err)
    }

    /// Sends the remaining messages, and ends the stream properly.
    async fn close(
        &self,
        requests: mpsc::Sender<Vec<Outgoing>>,
        mut responses: Responses<Vec<CoordinatorMessage>>,
        mut waiting: mpsc::Receiver<Outgoing>,
        mut batch: Vec<Outgoing>,
    ) {
        let closing = async {
            while let Ok(message) = waiting.try_recv() {
                batch.push(message);
            }
            if self.stop.is_cancelled() && self.shared.failure.get().is_none() {
                batch.push(wire::operators::draining(true).into());
            }

            while !batch.is_empty() {
                if requests.send(cut(&mut batch)).await.is_err() {
                    break;
                }
            }
            drop(requests);
            // Ignore further messages. The coordinator sends them again on another stream.
            while let Ok(Some(_)) = responses.try_next().await {}
        };
        if timeout(SESSION_CLOSE.get(), closing).await.is_err() {
            debug!(address = self.address, "the coordinator did not end the stream in time");
        }
    }
}
