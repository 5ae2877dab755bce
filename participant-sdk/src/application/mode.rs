//! The settings that hold for all transactions of one [`Pactum`](super::Pactum).

use pactum_core::commit_order::CommitOrder;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mode {
    pub(crate) is_strict: bool,
    pub(crate) commit_order: CommitOrder,
}

/// Adds these settings to a builder with a field `mode`.
macro_rules! mode_options {
    () => {
        /// Turns on [strict mode](crate#strict-mode).
        pub fn strict(mut self) -> Self {
            self.mode.is_strict = true;
            self
        }

        /// The commit order of transactions that do not choose one.
        pub fn commit_order(mut self, order: pactum_core::commit_order::CommitOrder) -> Self {
            self.mode.commit_order = order;
            self
        }
    };
}

pub(crate) use mode_options;
