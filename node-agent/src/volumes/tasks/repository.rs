//! The restic repository of one claim, as a node uses it (docs/decisions/0117). Nothing here knows volumes or pods: the data is
//! the entry `data` of a directory.
//!
//! restic talks to the [`relay`], which talks to the masters over the [`link`]. So outages and slow links are handled here, alike
//! for every version of restic, which only ever sees a repository that is slow.

mod link;
mod locks;
mod parts;
mod read;
mod relay;
mod repair;
mod restic;
mod retention;
#[cfg(test)]
mod tests;
mod write;

pub(super) use self::parts::Parts;
pub(super) use self::read::{Fault, choose, restore};
pub(super) use self::restic::{Restic, ResticContext};
pub(super) use self::write::{Source, Writer};

/// The one entry of a backup: the volume's root directory, or the image of a block volume.
pub(super) const DATA: &str = "data";
