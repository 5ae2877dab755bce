//! Answers many callers with one query.
//!
//! Some queries read the whole list of prepared transactions. After an outage ten thousand branches may be ended one
//! by one, and each would read all of it. So callers that arrive during a query share the next one. An answer
//! is never older than its question, because a query starts only after all its callers have asked.

use std::future::Future;

use parking_lot::Mutex;
use tokio::sync::{Mutex as Turn, oneshot};

use crate::participant::hook_error::HookError;

/// The most questions in one query. Further callers wait for the next one.
const QUESTIONS_MAX: usize = 4_000;

type Answer<A> = Result<A, HookError>;

/// Callers that wait, and the turn to run a query.
#[derive(Debug)]
pub(crate) struct LookUps<Q, A> {
    waiting: Mutex<Vec<(Q, oneshot::Sender<Answer<A>>)>>,
    turn: Turn<()>,
}

impl<Q, A> Default for LookUps<Q, A> {
    fn default() -> Self {
        Self { waiting: Mutex::default(), turn: Turn::default() }
    }
}

impl<Q: Clone, A> LookUps<Q, A> {
    /// Asks the question. `look` answers questions in their order, for this caller and others.
    ///
    /// # Errors
    /// The database did not answer.
    pub(crate) async fn ask<F>(&self, question: &Q, look: impl Fn(Vec<Q>) -> F) -> Answer<A>
    where
        F: Future<Output = Answer<Vec<A>>>,
    {
        loop {
            let (answer, mut answered) = oneshot::channel();
            self.waiting.lock().push((question.clone(), answer));
            tokio::select! {
                biased;
                // An error means that the caller that ran our query was dropped. Ask again.
                answer = &mut answered => if let Ok(answer) = answer {
                    return answer;
                },
                _turn = self.turn.lock() => loop {
                    match answered.try_recv() {
                        Ok(answer) => return answer,
                        Err(oneshot::error::TryRecvError::Closed) => break,
                        // In a box: of thousands of callers only one runs the query.
                        Err(oneshot::error::TryRecvError::Empty) => Box::pin(self.answer(&look)).await,
                    }
                },
            }
        }
    }

    /// Answers the callers that have waited longest.
    async fn answer<F>(&self, look: &impl Fn(Vec<Q>) -> F)
    where
        F: Future<Output = Answer<Vec<A>>>,
    {
        let (questions, callers): (Vec<Q>, Vec<_>) = {
            let mut waiting = self.waiting.lock();
            let count = waiting.len().min(QUESTIONS_MAX);
            waiting.drain(..count).unzip()
        };
        match look(questions).await {
            Ok(answers) => {
                for (caller, answer) in callers.into_iter().zip(answers) {
                    // The caller may have gone.
                    caller.send(Ok(answer)).ok();
                }
            }
            Err(error) => {
                for caller in callers {
                    caller.send(Err(error.clone())).ok();
                }
            }
        }
    }
}
