//! Reads back what a new process has become, before it executes a container's program.
//!
//! A system call can succeed without the intended effect, so the result is checked too. This runs between clone and
//! exec, and does not allocate.

use rustix::{
    io::Errno,
    thread::{CapabilitySet, capabilities, capability_is_in_bounding_set, no_new_privs},
};

use crate::{plan::Bounds, sys, users::Identity};

/// Of more groups than this only the number is compared.
const COMPARED_GROUPS_MAX: usize = 1024;
/// The kernel's limit on a path, with its zero byte.
const PATH_MAX: usize = 4096;

/// What can differ from the container's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mismatch {
    WorkingDirectory,
    Identity,
    Privileges,
}

impl Mismatch {
    /// The message for the mismatch with this number.
    pub(crate) fn words(number: u16) -> &'static str {
        match number {
            _ if number == Self::WorkingDirectory as u16 => {
                "the working directory is outside the container: remove the link that leads there, or set workingDir"
            }
            _ if number == Self::Identity as u16 => "the process did not get the container's user and groups",
            _ => "the process kept privileges that the container must not have",
        }
    }
}

/// Links in `/proc` lead out of the root. The kernel's name for such a directory does not begin with a slash.
pub(crate) fn working_directory() -> Result<(), Mismatch> {
    let mut path = [0; PATH_MAX];
    let is_inside = sys::working_directory(&mut path).is_ok() && path[0] == b'/';
    is_inside.then_some(()).ok_or(Mismatch::WorkingDirectory)
}

/// The real, effective and saved IDs, and the supplementary groups.
pub(crate) fn identity(wanted: &Identity) -> Result<(), Mismatch> {
    let mut groups = [0; COMPARED_GROUPS_MAX];
    let groups = groups.get_mut(..wanted.groups.len()).unwrap_or_default();
    let has_groups = sys::groups(groups) == Ok(wanted.groups.len()) && wanted.groups.starts_with(groups);
    let has_ids = sys::ids() == Ok([[wanted.uid; 3], [wanted.gid; 3]]);
    (has_ids && has_groups).then_some(()).ok_or(Mismatch::Identity)
}

/// The process keeps the capabilities `held` until the exec. An empty inheritable set implies an empty ambient one.
pub(crate) fn privileges(bounds: &Bounds, held: CapabilitySet) -> Result<(), Mismatch> {
    let is_within = capabilities(None).is_ok_and(|sets| held.contains(sets.permitted) && sets.inheritable.is_empty());
    let dropped = (0..u64::BITS).map(|number| 1_u64 << number).filter(|bit| bounds.capabilities & bit == 0);
    let found = dropped.map(|bit| capability_is_in_bounding_set(CapabilitySet::from_bits_retain(bit)));
    let is_bounded = found.take_while(|found| *found != Err(Errno::INVAL)).all(|found| found == Ok(false));
    let is_locked = !bounds.no_new_privs || no_new_privs() == Ok(true);
    (is_within && is_bounded && is_locked).then_some(()).ok_or(Mismatch::Privileges)
}
