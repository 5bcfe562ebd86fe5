//! A queue in blocks of one size: unlike a `VecDeque` it never copies all it holds to grow.

use std::{collections::VecDeque, ops::Index};

/// Items of a block.
const BLOCK: usize = 4096;

/// Every block but the last is full.
pub(super) struct Blocks<T> {
    blocks: VecDeque<Vec<T>>,
    /// Items of the first block that have been taken out.
    taken: usize,
}

impl<T> Default for Blocks<T> {
    fn default() -> Self {
        Self { blocks: VecDeque::new(), taken: 0 }
    }
}

impl<T: Copy> Blocks<T> {
    pub(super) fn len(&self) -> usize {
        let last = self.blocks.back().map_or(0, Vec::len);
        self.blocks.len().saturating_sub(1) * BLOCK + last - self.taken
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn get(&self, at: usize) -> Option<&T> {
        let at = at + self.taken;
        self.blocks.get(at / BLOCK)?.get(at % BLOCK)
    }

    pub(super) fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        let at = at + self.taken;
        self.blocks.get_mut(at / BLOCK)?.get_mut(at % BLOCK)
    }

    pub(super) fn back(&self) -> Option<&T> {
        self.get(self.len().checked_sub(1)?)
    }

    pub(super) fn push_back(&mut self, item: T) {
        match self.blocks.back_mut().filter(|block| block.len() < BLOCK) {
            Some(block) => block.push(item),
            None => {
                let mut block = Vec::with_capacity(BLOCK);
                block.push(item);
                self.blocks.push_back(block);
            }
        }
    }

    pub(super) fn pop_back(&mut self) -> Option<T> {
        let item = *self.back()?;
        let block = self.blocks.back_mut()?;
        block.pop();
        if block.is_empty() {
            self.blocks.pop_back();
        }
        Some(item)
    }

    pub(super) fn pop_front(&mut self) -> Option<T> {
        let item = *self.get(0)?;
        self.taken += 1;
        if self.taken == BLOCK {
            self.blocks.pop_front();
            self.taken = 0;
        }
        Some(item)
    }

    pub(super) fn clear(&mut self) {
        self.blocks.clear();
        self.taken = 0;
    }
}

impl<T: Copy> Index<usize> for Blocks<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        let at = at + self.taken;
        &self.blocks[at / BLOCK][at % BLOCK]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn behaves_as_a_queue_of_one_piece() {
        let (mut blocks, mut model) = (Blocks::default(), VecDeque::new());
        let mut next = 0;
        // Grows over several blocks and shrinks to nothing, from either end.
        for (pushed, front, back) in
            [(3 * BLOCK, 10, 1), (1, BLOCK, BLOCK), (BLOCK, 0, 2 * BLOCK), (9, 9, 0), (5, 2, 9)]
        {
            for _ in 0..pushed {
                blocks.push_back(next);
                model.push_back(next);
                next += 1;
            }
            for _ in 0..front {
                assert_eq!(blocks.pop_front(), model.pop_front());
            }
            for _ in 0..back {
                assert_eq!(blocks.pop_back(), model.pop_back());
            }
            assert_eq!((blocks.len(), blocks.is_empty(), blocks.back()), (model.len(), model.is_empty(), model.back()));
            assert!((0..=model.len()).all(|at| blocks.get(at) == model.get(at)));
            if let Some(first) = blocks.get_mut(0) {
                *first += 1;
                model[0] += 1;
                assert_eq!(blocks[0], model[0]);
            }
        }
        blocks.clear();
        assert!(blocks.is_empty() && blocks.back().is_none());
    }
}
