//! The memory of evaluations.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;

use apimachinery::Node;
use bumpalo::Bump;

use crate::{Error, limits};

/// About how much larger parsed JSON is than its text.
const BYTES_PER_JSON_BYTE: usize = 8;

/// The slots for values with destructors. Each block is twice as large as the one before it.
#[derive(Default)]
struct Block {
    slots: Box<[OnceCell<Box<dyn Any>>]>,
    next: OnceCell<Box<Block>>,
}

/// Holds the values that evaluations build, up to [`limits::MEMORY`], and frees them all when it is dropped. A new arena
/// allocates nothing. Evaluations share one only if they share values, as a policy's variables do.
#[derive(Default)]
pub struct Arena {
    bump: Bump,
    owned: Block,
    owned_count: Cell<usize>,
    used: Cell<usize>,
    /// The slots of the JSON texts that have been parsed, by the address of the text.
    parsed: RefCell<BTreeMap<usize, usize>>,
    /// The address on the stack at which the outermost evaluation began, while one runs.
    pub(crate) stack_base: Cell<Option<usize>>,
}

impl Arena {
    /// An empty arena.
    pub fn new() -> Self {
        Self::default()
    }

    /// Fails if `bytes` more would exceed the limit. Call it before building something large.
    pub fn check_room(&self, bytes: usize) -> Result<(), Error> {
        if self.used.get().saturating_add(bytes) > limits::MEMORY {
            return Err(Error::limit("operation cancelled: actual cost limit exceeded: the memory limit is 32 MiB"));
        }
        Ok(())
    }

    /// Counts `bytes` against the limit.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), Error> {
        self.check_room(bytes)?;
        self.used.set(self.used.get() + bytes);
        Ok(())
    }

    /// Copies a string.
    pub fn str(&self, text: &str) -> Result<&str, Error> {
        self.reserve(text.len())?;
        Ok(self.bump.alloc_str(text))
    }

    /// Copies a slice.
    pub fn slice<T: Copy>(&self, items: &[T]) -> Result<&[T], Error> {
        self.reserve(size_of_val(items))?;
        Ok(self.bump.alloc_slice_copy(items))
    }

    /// Copies a value.
    pub fn one<T: Copy>(&self, value: T) -> Result<&T, Error> {
        self.reserve(size_of::<T>())?;
        Ok(self.bump.alloc(value))
    }

    /// Takes over a value that owns `heap_bytes` of further memory.
    pub fn own<T: Any>(&self, value: T, heap_bytes: usize) -> Result<&T, Error> {
        self.reserve(heap_bytes.saturating_add(size_of::<T>() + 64))?;
        let slot = self.slot(self.owned_count.replace(self.owned_count.get() + 1));
        Ok(slot.get_or_init(|| Box::new(value)).downcast_ref().expect("the slot was empty"))
    }

    fn slot(&self, mut index: usize) -> &OnceCell<Box<dyn Any>> {
        let mut block = &self.owned;
        while index >= block.slots.len() {
            index -= block.slots.len();
            let slots = (0..(block.slots.len() * 2).max(4)).map(|_| OnceCell::new());
            block = block.next.get_or_init(|| Box::new(Block { slots: slots.collect(), next: OnceCell::new() }));
        }
        &block.slots[index]
    }

    /// The result of `parse` for a JSON text. It runs once for each text, however often that is read.
    pub(crate) fn parsed(&self, text: &str, parse: fn(&str) -> Result<Node, Error>) -> Result<&Node, Error> {
        let address = text.as_ptr().addr();
        let known = self.parsed.borrow().get(&address).and_then(|index| self.slot(*index).get());
        if let Some((source, node)) = known.and_then(|entry| entry.downcast_ref::<(Box<str>, Node)>())
            && **source == *text
        {
            return Ok(node);
        }
        self.reserve(text.len().saturating_mul(BYTES_PER_JSON_BYTE))?;
        let index = self.owned_count.get();
        let (_, node) = self.own((Box::<str>::from(text), parse(text)?), 0)?;
        self.parsed.borrow_mut().insert(address, index);
        Ok(node)
    }
}
