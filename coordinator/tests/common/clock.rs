//! A clock that stands still while the machine does not run the test.
//!
//! The tests have time limits of a few hundred milliseconds, so that they can wait for a silent peer. On a busy machine such a
//! limit would also run out for a peer that answers at once. So tokio's clock is paused, and a task of the test moves it in small
//! steps. It is never faster than real time.

use std::cell::Cell;
use std::time::Duration;

use tokio::runtime::{Handle, Id, RuntimeFlavor};
use tokio::sync::mpsc;

const STEP: Duration = Duration::from_millis(4);

thread_local! {
    /// The runtime that has this clock already.
    static RUNTIME: Cell<Option<Id>> = const { Cell::new(None) };
    static IS_STOPPED: Cell<bool> = const { Cell::new(false) };
}

/// Gives this clock to the current runtime. One with several threads keeps real time, since tokio cannot pause it.
pub fn leave_out_stalls() {
    let runtime = Handle::current();
    if runtime.runtime_flavor() != RuntimeFlavor::CurrentThread || RUNTIME.get() == Some(runtime.id()) {
        return;
    }
    RUNTIME.set(Some(runtime.id()));
    IS_STOPPED.set(false);
    tokio::time::pause();
    let (tick, mut ticks) = mpsc::channel(1);
    // While a blocking task runs, tokio does not move a paused clock to the next timer.
    tokio::task::spawn_blocking(move || {
        while tick.blocking_send(()).is_ok() {
            std::thread::sleep(STEP);
        }
    });
    tokio::spawn(async move {
        while ticks.recv().await.is_some() {
            if !IS_STOPPED.get() {
                tokio::time::advance(STEP).await;
            }
        }
    });
}

/// No time passes until [`go_on`].
pub fn stop() {
    IS_STOPPED.set(true);
}

pub fn go_on() {
    IS_STOPPED.set(false);
}
