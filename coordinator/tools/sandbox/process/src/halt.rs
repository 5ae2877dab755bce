//! Lets a process kill or stop itself at an exact step.

use parking_lot::{Condvar, Mutex};
use rustix::process::{Signal, getpid, kill_process};

/// Counts the calls of [`go_on`].
static GONE_ON: (Mutex<u64>, Condvar) = (Mutex::new(0), Condvar::new());

/// Sends SIGKILL or SIGSTOP to this process, and blocks the calling thread, since the signal may reach another thread
/// first. After SIGSTOP it returns when [`go_on`] is called.
///
/// # Panics
/// Never: a process may signal itself.
pub fn halt(signal: Signal) {
    let before = *GONE_ON.0.lock();
    kill_process(getpid(), signal).expect("a process may signal itself");
    GONE_ON.1.wait_while(&mut GONE_ON.0.lock(), |times| *times == before);
}

/// Lets the threads continue that wait in [`halt`].
pub fn go_on() {
    *GONE_ON.0.lock() += 1;
    GONE_ON.1.notify_all();
}
