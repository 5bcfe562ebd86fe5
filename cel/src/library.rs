//! The extensions of CEL that Kubernetes enables, and Kubernetes' own libraries.

use crate::Library;

/// Adds every library to the standard functions.
pub(crate) fn declare(_library: &mut Library) {}
