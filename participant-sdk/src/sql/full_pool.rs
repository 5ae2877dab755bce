//! A service's pool whose connections are all held by branches, while other branches wait for one.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use pactum_core::deadlock::{self, LockHolder, LockWait};
use pactum_core::id::{BranchId, Gid};

use super::lock_waits::Named;
use super::text::Splice;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FullPool {
    /// It is another one whenever the holders change.
    pub(crate) number: u64,
    pub(crate) holders: Vec<Gid>,
    /// Oldest first. These are most likely to hold something, and a long list is cut.
    pub(crate) waiters: Vec<Named>,
}

/// A [`FullPool`] in Base64, for other processes.
pub(crate) struct PoolText(String);

impl std::fmt::Display for PoolText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Only letters, digits, `+` and `/`.
impl Splice for PoolText {}

/// The report of these pools and waits for locks. It may be cut, and a part of a pool's holders would show a deadlock where
/// there is none. So they come first.
pub(crate) fn report(pools: &[FullPool], for_locks: Vec<LockWait>) -> Vec<LockWait> {
    let wait = |(gid, branch), holder| LockWait { gid, branch, holder: LockHolder::Transaction(holder) };
    let (mut held, mut for_pools) = (Vec::new(), Vec::new());
    for FullPool { number, holders, waiters } in pools {
        let pool = deadlock::pool(*number);
        held.extend(holders.iter().map(|holder| wait((pool, BranchId::new(0)), *holder)));
        for_pools.extend(waiters.iter().map(|waiter| wait(*waiter, pool)));
    }
    for_pools.sort();
    [held, for_locks, for_pools].into_iter().flatten().collect()
}

impl FullPool {
    /// Its number, the count of holders, their gids, and the gid and branch of some waiters. `None` if it is too large.
    pub(crate) fn text(&self) -> Option<PoolText> {
        let mut bytes = self.number.to_be_bytes().to_vec();
        bytes.push(u8::try_from(self.holders.len()).ok()?);
        bytes.extend(self.holders.iter().flat_map(|gid| *gid.as_uuid().as_bytes()));
        for (gid, branch) in self.waiters.iter().take(self.holders.len() * 3) {
            bytes.extend(gid.as_uuid().as_bytes());
            bytes.extend(branch.number().to_be_bytes());
        }
        // Whole groups of Base64, so that the text can be read wherever it is cut.
        bytes.resize(bytes.len().next_multiple_of(3), 0);
        Some(PoolText(STANDARD_NO_PAD.encode(bytes)))
    }

    /// Reads a [`text`](Self::text), whose end may be missing. `None` unless it has all holders.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let bytes = STANDARD_NO_PAD.decode(text.get(..text.len() / 4 * 4)?).ok()?;
        let (number, rest) = bytes.split_first_chunk()?;
        let (count, rest) = rest.split_first()?;
        let (holders, waiters) = rest.split_at_checked(usize::from(*count) * 16)?;
        let waiter = |bytes: &[u8]| {
            let (gid, branch) = bytes.split_last_chunk()?;
            Some((Gid::from_slice(gid).ok()?, BranchId::new(u64::from_be_bytes(*branch))))
        };
        Some(Self {
            number: u64::from_be_bytes(*number),
            holders: holders.chunks(16).map(|gid| Gid::from_slice(gid).ok()).collect::<Option<_>>()?,
            waiters: waiters.chunks(24).map_while(waiter).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_that_is_cut_loses_waiters_but_never_some_of_the_holders() {
        let waiters = [3, 4].map(|number| (Gid::last_of(number), BranchId::new(number))).into();
        let pool = FullPool { number: 7, holders: [1, 2].map(Gid::last_of).into(), waiters };
        let text = pool.text().unwrap().0;
        assert_eq!(FullPool::read(&text), Some(pool.clone()));
        for read in (0..text.len()).filter_map(|length| FullPool::read(&text[..length])) {
            assert!(read.holders == pool.holders && pool.waiters.starts_with(&read.waiters), "{read:?}");
        }
        assert_eq!(FullPool::read("not Base64 at all, é"), None);
    }
}
