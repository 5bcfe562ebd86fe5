//! Marks a request for the transport. It stands apart from the repairs, which report through the recorder of Events.

/// The extension of a request whose response is not decoded whole, and so needs no repair.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unrepaired;
