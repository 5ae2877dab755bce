//! The compiler lets a program keep Pactum's handles across `catch_unwind`.

use std::panic::{RefUnwindSafe, UnwindSafe};

use pactum::participant::Enlister;
use pactum::testing::Faults;
use pactum::{Context, Pactum, Participant, Transaction};

const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

const _: () = is_unwind_safe::<(Pactum, Context, Transaction, Participant, Enlister, Faults)>();
