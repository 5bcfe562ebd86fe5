//! Lets the program keep values outside its heap while the state is too large for it.
//!
//! Every member must hold the same records after the same entry, so none can drop history by itself in order to fit. Where a
//! value's bytes lie has no effect on the state.

use std::sync::OnceLock;

use bytes::Bytes;

type Overflow = Box<dyn Fn(&[u8], u64) -> Option<Bytes> + Send + Sync>;

static OVERFLOW: OnceLock<Overflow> = OnceLock::new();

/// Offers each new value to `keep`, with the size of the state that it joins. `keep` returns an equal copy, or `None` to have one
/// made on the heap. Like the global allocator, this holds for the whole process; only the first call has an effect.
pub fn set_overflow(keep: impl Fn(&[u8], u64) -> Option<Bytes> + Send + Sync + 'static) {
    OVERFLOW.get_or_init(|| Box::new(keep));
}

/// Copies a value for a state of this size.
pub(crate) fn copy(value: &[u8], state_bytes: u64) -> Bytes {
    OVERFLOW.get().and_then(|keep| keep(value, state_bytes)).unwrap_or_else(|| Bytes::copy_from_slice(value))
}
