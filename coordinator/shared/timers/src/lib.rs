//! The waits, leases and windows of Pactum, in one place. This crate serves the other crates of Pactum, and not its users.
//!
//! A timer belongs here if something else happens when it runs out: a wait gives up, a lease ends, or a late answer is left
//! out. Settings keep their defaults beside their documentation. The pause of a loop that only looks again, and the constants
//! of a controller, stay beside their code.
//!
//! In a shipped program each timer is a constant. With the feature `test-util`, a test shortens the timers that it waits for,
//! and lengthens those that it must not hit. It calls `Timer::set` for code in its own tokio runtime, and gives a child process
//! a variable such as `TEST_TIMERS=majority::LATE_ANSWER=1min`, with commas between several timers.

use std::time::Duration;

/// Defines the timers of a module.
macro_rules! timers {
    ($($(#[$doc:meta])+ $name:ident = $length:expr;)*) => {
        $(
            $(#[$doc])+
            pub const $name: crate::Timer = crate::Timer {
                path: concat!(module_path!(), "::", stringify!($name)),
                shipped: $length,
            };
        )*

        #[cfg(feature = "test-util")]
        pub(crate) const ALL: &[crate::Timer] = &[$($name),*];
    };
}

#[cfg(feature = "test-util")]
mod chosen;
#[doc(hidden)]
pub mod command;
#[doc(hidden)]
pub mod coordinator;
#[doc(hidden)]
pub mod gateway;
#[doc(hidden)]
pub mod guards;
#[doc(hidden)]
pub mod log;
#[doc(hidden)]
pub mod majority;
#[doc(hidden)]
pub mod relay;
#[doc(hidden)]
pub mod sdk;

#[cfg(feature = "test-util")]
pub use chosen::{NEVER, variable};

/// A length of time that the product waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timer {
    path: &'static str,
    shipped: Duration,
}

impl Timer {
    /// Its length.
    #[inline]
    pub fn get(self) -> Duration {
        #[cfg(feature = "test-util")]
        if let Some(length) = chosen::length(self) {
            return length;
        }
        self.shipped
    }
}
