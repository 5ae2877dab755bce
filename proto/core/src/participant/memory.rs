//! The branches that have ended last.
//!
//! A map with a queue of its keys would take three times the memory of its entries. So they are kept in a queue of
//! blocks instead, and each block is sorted by gid. Gids grow with time, so a search can skip nearly all blocks.

use std::collections::VecDeque;

use super::branch::{EndedBranch, HeldBranch};
use super::event::BranchKey;
use crate::id::Gid;
use crate::time::Timestamp;

/// The most branches in a block. It is a power of two, so that a full block has no spare capacity.
const BLOCK_MAX: usize = 1024;

/// A block is forgotten in the order of its gids, not of its ends. With this many blocks, no branch is forgotten more
/// than 2 % early.
const BLOCKS_MIN: usize = 50;

/// With how many branches a new one is compared, to share their common part. That finds it for 98 % of the branches if
/// they come from sixteen coordinators or resources at random.
const COMPARED_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Memory {
    /// The oldest comes first. None is empty.
    blocks: VecDeque<Block>,
    len: usize,
    remembered_max: usize,
}

/// Branches that have ended one after the other.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Block {
    sorted: VecDeque<EndedBranch>,
    /// The last gid of `sorted`. It is copied here, so that skipping the block reads no other memory.
    greatest: Gid,
}

impl Block {
    /// The index of a branch, or the index at which it belongs.
    fn search(&self, key: BranchKey) -> Result<usize, usize> {
        self.sorted.binary_search_by(|ended| ended.gid.cmp(&key.id.gid).then_with(|| ended.key().cmp(&key)))
    }

    fn spans(&self, gid: Gid) -> bool {
        gid <= self.greatest && self.sorted[0].gid <= gid
    }
}

impl Memory {
    pub(super) fn new(remembered_max: usize) -> Self {
        Self { blocks: VecDeque::new(), len: 0, remembered_max }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = BranchKey> {
        self.blocks.iter().flat_map(|block| &block.sorted).map(EndedBranch::key)
    }

    pub(super) fn get(&self, key: BranchKey) -> Option<HeldBranch> {
        let (block, index) = self.find(key)?;
        Some(self.blocks[block].sorted[index].to_held())
    }

    /// Adds a branch that has just ended. Returns an old one that is forgotten to make room.
    pub(super) fn insert(&mut self, held: HeldBranch, now: Timestamp) -> Option<EndedBranch> {
        let newest = self.blocks.iter().flat_map(|block| &block.sorted).rev().take(COMPARED_MAX);
        let ended = EndedBranch::new(held, now, newest);
        let block_max = BLOCK_MAX.min(self.remembered_max / BLOCKS_MIN);
        match self.blocks.back_mut() {
            Some(block) if block.sorted.len() < block_max => {
                let (Ok(index) | Err(index)) = block.search(ended.key());
                block.greatest = block.greatest.max(ended.gid);
                block.sorted.insert(index, ended);
            }
            Some(_) | None => self.blocks.push_back(Block { greatest: ended.gid, sorted: [ended].into() }),
        }
        self.len += 1;
        if self.len > self.remembered_max { self.remove_at(0, 0) } else { None }
    }

    pub(super) fn remove(&mut self, key: BranchKey) {
        if let Some((block, index)) = self.find(key) {
            self.remove_at(block, index);
        }
    }

    /// The index of a branch's block, and its index in that block.
    fn find(&self, key: BranchKey) -> Option<(usize, usize)> {
        let mut candidates = self.blocks.iter().enumerate().filter(|(_, block)| block.spans(key.id.gid));
        candidates.find_map(|(number, block)| Some((number, block.search(key).ok()?)))
    }

    fn remove_at(&mut self, number: usize, index: usize) -> Option<EndedBranch> {
        let block = &mut self.blocks[number];
        let removed = block.sorted.remove(index)?;
        self.len -= 1;
        if let Some(last) = block.sorted.back() {
            block.greatest = last.gid;
        } else {
            self.blocks.remove(number);
        }
        Some(removed)
    }
}
