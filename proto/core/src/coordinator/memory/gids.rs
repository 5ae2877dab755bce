//! A sorted set of gids in little more than their 16 bytes. A `BTreeSet` needs twice as much, because keys that arrive
//! in ascending order leave its nodes half empty.

use std::collections::VecDeque;

use crate::id::Gid;

/// A block of this length is split in two. So an insertion moves at most one page of 4 KiB.
const BLOCK_MAX: usize = 256;

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct GidSet {
    /// One sorted list, cut into blocks. None is empty.
    blocks: VecDeque<Vec<Gid>>,
    len: usize,
}

impl GidSet {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn first(&self) -> Option<Gid> {
        self.blocks.front().map(|block| block[0])
    }

    pub(super) fn contains(&self, gid: Gid) -> bool {
        self.search(gid).1.is_ok()
    }

    pub(super) fn insert(&mut self, gid: Gid) {
        let (number, Err(index)) = self.search(gid) else { return };
        self.len += 1;
        let Some(block) = self.blocks.get_mut(number) else {
            self.blocks.push_back(vec![gid]);
            return;
        };
        // An old block gets only a few late gids, so doubling its capacity would be a waste.
        if block.len() == block.capacity() {
            block.reserve_exact(BLOCK_MAX / 8);
        }
        block.insert(index, gid);
        if block.len() == BLOCK_MAX {
            // The upper half keeps the spare capacity, since the next gids go there.
            let lower = block.drain(..BLOCK_MAX / 2).collect();
            self.blocks.insert(number, lower);
        }
    }

    pub(super) fn remove(&mut self, gid: Gid) {
        let (number, Ok(index)) = self.search(gid) else { return };
        self.len -= 1;
        self.blocks[number].remove(index);
        if self.blocks[number].is_empty() {
            self.blocks.remove(number);
        }
    }

    /// The block to which a gid belongs, and the result of a binary search there.
    fn search(&self, gid: Gid) -> (usize, Result<usize, usize>) {
        let number = self.blocks.partition_point(|block| block[0] <= gid).saturating_sub(1);
        (number, self.blocks.get(number).map_or(Err(0), |block| block.binary_search(&gid)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use uuid::Uuid;

    use super::*;

    #[test]
    fn it_behaves_like_any_sorted_set() {
        let mut set = GidSet::default();
        let mut expected = BTreeSet::new();
        for step in 0..20_000_u128 {
            // The gids rise, but they come out of order, and many come twice.
            let gid = Gid::from_uuid(Uuid::from_u128(step / 4 + step * step % 1009));
            assert_eq!(set.contains(gid), expected.contains(&gid));
            if step % 5 == 0 {
                set.remove(gid);
                expected.remove(&gid);
            } else {
                set.insert(gid);
                expected.insert(gid);
            }
            assert_eq!(set.len(), expected.len());
        }
        for gid in expected {
            assert_eq!(set.first(), Some(gid));
            set.remove(gid);
        }
        assert_eq!(set, GidSet::default());
    }
}
