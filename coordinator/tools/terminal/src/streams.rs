//! Writes to stdout and stderr, whose disk may be full, and whose reader may end or stop reading.
//!
//! A line of the [`Log`] goes into a queue, which a thread writes. If the queue is full or the write fails, the line is dropped.
//! So no transaction waits for the log, or fails because of it.
//!
//! What a command prints is its result, and is never dropped. Only for a [service](become_service) it is a log too.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The most that waits for a slow reader: some 20 000 lines.
const QUEUE_BYTES_MAX: usize = 4 << 20;

/// How long a service waits for a reader when it starts and ends.
const PATIENCE: Duration = Duration::from_secs(2);

static IS_SERVICE: AtomicBool = AtomicBool::new(false);

pub(crate) static STDOUT: Stream = Stream::new(|line| io::stdout().write_all(line));
pub(crate) static STDERR: Stream = Stream::new(|line| io::stderr().write_all(line));

/// From now on, all that this process prints may be dropped. It must start and stop even if nobody reads.
pub fn become_service() {
    IS_SERVICE.store(true, Ordering::Relaxed);
}

/// Waits for the lines that are not written yet. Call it before the process ends.
pub fn flush() {
    STDOUT.flush();
    STDERR.flush();
}

/// Stderr for a logger. Each write is a whole line, and neither waits nor fails.
#[derive(Clone, Copy, Debug)]
pub struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        STDERR.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) struct Stream {
    write: fn(&[u8]) -> io::Result<()>,
    queue: Mutex<Queue>,
    changed: Condvar,
}

struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// The size of these lines, and of the one that is being written.
    bytes: usize,
    /// Lines whose loss was not reported yet.
    dropped: u64,
    has_thread: bool,
    /// Whether somebody has waited in vain since the queue was last empty.
    is_stalled: bool,
}

impl Stream {
    const fn new(write: fn(&[u8]) -> io::Result<()>) -> Self {
        let queue =
            Queue { lines: VecDeque::new(), bytes: 0, dropped: 0, has_thread: false, is_stalled: false };
        Self { write, queue: Mutex::new(queue), changed: Condvar::new() }
    }

    /// Prints a line of the command itself, behind those that were logged before.
    pub(crate) fn print(&'static self, line: &[u8]) -> io::Result<()> {
        if IS_SERVICE.load(Ordering::Relaxed) {
            self.push(line);
            self.flush();
            Ok(())
        } else {
            self.flush();
            (self.write)(line)
        }
    }

    fn push(&'static self, line: &[u8]) {
        let mut queue = self.queue.lock();
        if !queue.has_thread {
            let thread = std::thread::Builder::new().name(String::from("pactum-output"));
            queue.has_thread = thread.spawn(|| self.keep_writing()).is_ok();
        }
        if queue.has_thread && queue.bytes < QUEUE_BYTES_MAX {
            queue.bytes += line.len();
            queue.lines.push_back(line.to_vec());
            self.changed.notify_all();
        } else {
            queue.dropped += 1;
        }
    }

    fn flush(&self) {
        let is_writing = |queue: &mut Queue| queue.bytes > 0 && !queue.is_stalled;
        let mut queue = self.queue.lock();
        if IS_SERVICE.load(Ordering::Relaxed) {
            self.changed.wait_while_for(&mut queue, is_writing, PATIENCE);
            queue.is_stalled = queue.bytes > 0;
        } else {
            self.changed.wait_while(&mut queue, is_writing);
        }
    }

    fn keep_writing(&self) {
        loop {
            let line = self.next_line();
            let is_written = (self.write)(&line).is_ok();
            let mut queue = self.queue.lock();
            queue.bytes -= line.len();
            queue.dropped += u64::from(!is_written);
            if queue.bytes > 0 {
                continue;
            }
            queue.is_stalled = false;
            self.changed.notify_all();
            if is_written && queue.dropped > 0 {
                let lines = std::mem::take(&mut queue.dropped);
                // The warning goes through the queue too.
                drop(queue);
                tracing::warn!(lines, "earlier lines could not be written, and were dropped");
            }
        }
    }

    fn next_line(&self) -> Vec<u8> {
        let mut queue = self.queue.lock();
        self.changed.wait_while(&mut queue, |queue| queue.lines.is_empty());
        queue.lines.pop_front().unwrap_or_default()
    }
}
