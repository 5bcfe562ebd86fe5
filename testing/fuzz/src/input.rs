//! What the targets share.

use std::{
    pin::pin,
    task::{Context, Poll, Waker},
};

pub(crate) struct Parser {
    /// Panics if a property does not hold. `None` if the input is refused.
    pub(crate) check: fn(&[u8]) -> Option<()>,
    pub(crate) seeds: fn() -> Vec<Vec<u8>>,
}

pub(crate) fn seeds(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

pub(crate) fn text(input: &[u8]) -> Option<&str> {
    str::from_utf8(input).ok()
}

/// The parts between separators. The last has the rest, and missing ones are empty.
pub(crate) fn parts<const N: usize>(input: &[u8], separator: u8) -> [&[u8]; N] {
    let mut parts = input.splitn(N, |byte| *byte == separator);
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}

/// The output of a future that reads and writes only memory.
pub(crate) fn ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("it waits, though all input is there"),
    }
}
