//! A bounded queue of messages for one stream's peer. Each wake-up sends all that waits as one message.
//!
//! Shards push without waiting, so a slow reader delays only itself. When its send queue is full, the send queue is closed, its
//! messages are dropped, and the stream ends with that reason. The protocol handles this like any lost message.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::Stream;
use futures::task::AtomicWaker;
pub(crate) use pactum_proto::limits::BATCH_MESSAGES_MAX;
use parking_lot::{Mutex, MutexGuard};

use crate::error::ServiceError;

/// Size limit of a batch: the wire protocol's limit, less the framing (a tag and a length, at most 8 bytes for each
/// message).
const BATCH_BYTES_MAX: usize = pactum_proto::limits::BATCH_BYTES_MAX - BATCH_MESSAGES_MAX * 8;

/// A message that knows its size on the wire.
pub(crate) trait Measured {
    /// Its encoded length in bytes.
    fn bytes(&self) -> usize;
}

/// The limits of a send queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendQueueLimits {
    /// Messages.
    pub(crate) messages_max: usize,
    /// Bytes, as encoded.
    pub(crate) bytes_max: usize,
}

/// The pushing half.
pub(crate) struct SendQueue<M> {
    shared: Arc<Shared<M>>,
}

impl<M> Clone for SendQueue<M> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<M> fmt::Debug for SendQueue<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queue = self.shared.lock();
        write!(f, "SendQueue({} messages, {} bytes)", queue.messages.len(), queue.bytes)
    }
}

struct Shared<M> {
    queue: Mutex<Queue<M>>,
    reader: AtomicWaker,
    limits: SendQueueLimits,
}

struct Queue<M> {
    messages: VecDeque<(M, usize)>,
    bytes: usize,
    state: QueueState,
}

enum QueueState {
    Open,
    /// The stream sends what waits, and then ends with this result.
    Closed(Option<ServiceError>),
    /// The reader is gone.
    Gone,
}

impl<M> Shared<M> {
    fn lock(&self) -> MutexGuard<'_, Queue<M>> {
        self.queue.lock()
    }
}

/// Why a message was not taken. No part of it will be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotTaken {
    /// The reader is too slow; the send queue is closed now.
    Full,
    /// It was closed already.
    Closed,
    /// More messages wait than the caller allows.
    Later,
}

impl<M: Measured> SendQueue<M> {
    /// An empty send queue, and its reader.
    pub(crate) fn new(limits: SendQueueLimits) -> (Self, Drain<M>) {
        let queue = Queue { messages: VecDeque::new(), bytes: 0, state: QueueState::Open };
        let shared = Arc::new(Shared { queue: Mutex::new(queue), reader: AtomicWaker::new(), limits });
        (Self { shared: Arc::clone(&shared) }, Drain { shared })
    }

    /// Adds a message.
    ///
    /// # Errors
    /// Not taken: the peer will certainly not see it.
    pub(crate) fn push(&self, message: M) -> Result<(), NotTaken> {
        self.take(message, None)
    }

    /// Adds a message, unless this many wait already, or half of the allowed bytes. This leaves room for urgent
    /// messages.
    ///
    /// # Errors
    /// Not taken. After [`NotTaken::Later`] the send queue is unchanged.
    pub(crate) fn push_below(&self, message: M, messages: usize) -> Result<(), NotTaken> {
        self.take(message, Some(messages))
    }

    fn take(&self, message: M, below: Option<usize>) -> Result<(), NotTaken> {
        let bytes = message.bytes();
        let mut queue = self.shared.lock();
        if !matches!(queue.state, QueueState::Open) {
            return Err(NotTaken::Closed);
        }
        let limits = self.shared.limits;
        let is_much = |below| queue.messages.len() >= below || queue.bytes >= limits.bytes_max / 2;
        if below.is_some_and(is_much) {
            return Err(NotTaken::Later);
        }
        if queue.messages.len() >= limits.messages_max || queue.bytes + bytes > limits.bytes_max {
            queue.messages.clear();
            queue.bytes = 0;
            queue.state = QueueState::Closed(Some(ServiceError::TooSlow));
            drop(queue);
            self.shared.reader.wake();
            return Err(NotTaken::Full);
        }
        queue.bytes += bytes;
        queue.messages.push_back((message, bytes));
        // The reader only sleeps when the queue is empty.
        let first = queue.messages.len() == 1;
        drop(queue);
        if first {
            self.shared.reader.wake();
        }
        Ok(())
    }

    /// Ends the stream after the waiting messages, with an error or normally.
    pub(crate) fn close(&self, error: Option<ServiceError>) {
        let mut queue = self.shared.lock();
        if matches!(queue.state, QueueState::Open) {
            queue.state = QueueState::Closed(error);
        }
        drop(queue);
        self.shared.reader.wake();
    }

    pub(crate) fn is_closed(&self) -> bool {
        !matches!(self.shared.lock().state, QueueState::Open)
    }
}

/// The reading half: a stream of batches.
pub(crate) struct Drain<M> {
    shared: Arc<Shared<M>>,
}

impl<M> Stream for Drain<M> {
    type Item = Result<Vec<M>, ServiceError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Registered before the queue is read, so that a push in between wakes the reader again.
        self.shared.reader.register(context.waker());
        let mut queue = self.shared.lock();
        let mut batch = Vec::with_capacity(queue.messages.len().min(BATCH_MESSAGES_MAX));
        let mut batch_bytes = 0;
        while let Some((_, bytes)) = queue.messages.front() {
            let full = batch.len() == BATCH_MESSAGES_MAX || batch_bytes + bytes > BATCH_BYTES_MAX;
            if full && !batch.is_empty() {
                break;
            }
            batch_bytes += bytes;
            if let Some((message, bytes)) = queue.messages.pop_front() {
                queue.bytes -= bytes;
                batch.push(message);
            }
        }
        if !batch.is_empty() {
            return Poll::Ready(Some(Ok(batch)));
        }
        match std::mem::replace(&mut queue.state, QueueState::Gone) {
            QueueState::Open => {
                queue.state = QueueState::Open;
                Poll::Pending
            }
            QueueState::Closed(Some(error)) => Poll::Ready(Some(Err(error))),
            QueueState::Closed(None) | QueueState::Gone => Poll::Ready(None),
        }
    }
}

impl<M> Drop for Drain<M> {
    fn drop(&mut self) {
        let mut queue = self.shared.lock();
        queue.state = QueueState::Gone;
        queue.messages.clear();
        queue.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};

    use super::*;

    impl Measured for usize {
        fn bytes(&self) -> usize {
            *self
        }
    }

    const LIMITS: SendQueueLimits = SendQueueLimits { messages_max: 3, bytes_max: 3 * 1024 * 1024 };

    #[test]
    fn what_waits_goes_out_in_one_batch() {
        let (send_queue, mut drain) = SendQueue::new(LIMITS);
        for message in [1, 2, 3] {
            send_queue.push(message).unwrap();
        }
        assert_eq!(drain.next().now_or_never().unwrap().unwrap().unwrap(), [1, 2, 3]);
        assert!(drain.next().now_or_never().is_none(), "nothing more, and open");
    }

    #[test]
    fn a_batch_is_bounded_in_bytes() {
        let (send_queue, mut drain) = SendQueue::new(LIMITS);
        for _ in 0..3 {
            send_queue.push(600 * 1024).unwrap();
        }
        assert_eq!(drain.next().now_or_never().unwrap().unwrap().unwrap().len(), 1);
    }

    #[test]
    fn a_reader_that_is_too_slow_is_cut_off() {
        let (send_queue, mut drain) = SendQueue::new(LIMITS);
        for message in [1, 2, 3] {
            send_queue.push(message).unwrap();
        }
        assert_eq!(send_queue.push(4), Err(NotTaken::Full));
        assert_eq!(send_queue.push(5), Err(NotTaken::Closed));
        assert!(matches!(drain.next().now_or_never(), Some(Some(Err(ServiceError::TooSlow)))));
        assert!(matches!(drain.next().now_or_never(), Some(None)));
    }

    #[test]
    fn what_can_wait_is_not_taken_and_spoils_nothing() {
        let (send_queue, mut drain) = SendQueue::new(LIMITS);
        send_queue.push_below(1, 2).unwrap();
        send_queue.push_below(2, 2).unwrap();
        assert_eq!(send_queue.push_below(3, 2), Err(NotTaken::Later));
        send_queue.push(4).unwrap();
        assert_eq!(drain.next().now_or_never().unwrap().unwrap().unwrap(), [1, 2, 4]);
        send_queue.push_below(3, 2).unwrap();
    }

    #[test]
    fn what_waited_is_sent_before_a_close() {
        let (send_queue, mut drain) = SendQueue::new(LIMITS);
        send_queue.push(1).unwrap();
        send_queue.close(Some(ServiceError::Draining));
        assert_eq!(drain.next().now_or_never().unwrap().unwrap().unwrap(), [1]);
        assert!(matches!(drain.next().now_or_never(), Some(Some(Err(ServiceError::Draining)))));
    }

    #[test]
    fn nothing_is_taken_when_nobody_reads() {
        let (send_queue, drain) = SendQueue::new(LIMITS);
        drop(drain);
        assert_eq!(send_queue.push(1), Err(NotTaken::Closed));
    }
}
