//! A part of the world that states share until one of them changes it.
//!
//! The model checker copies, compares and hashes the world at every step, and a step changes only one or two parts.

use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use foldhash::quality::FixedState;

/// Behaves as the value itself.
#[derive(Clone, Eq, Debug)]
pub struct Part<T> {
    value: Arc<T>,
    /// It has 64 bits, like the fingerprint by which the checker tells states apart.
    hash: OnceLock<u64>,
}

impl<T> Part<T> {
    pub fn new(value: T) -> Self {
        Self { value: Arc::new(value), hash: OnceLock::new() }
    }
}

impl<T> Deref for Part<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: Clone> DerefMut for Part<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.hash.take();
        Arc::make_mut(&mut self.value)
    }
}

impl<T: PartialEq> PartialEq for Part<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.value, &other.value) || self.value == other.value
    }
}

impl<T: Hash> Hash for Part<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.hash.get_or_init(|| FixedState::default().hash_one(&self.value)).hash(hasher);
    }
}
