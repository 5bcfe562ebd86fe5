//! `ResourceSlice` v1beta2: a view of `resource.k8s.io/v1`.

use crate::groups::resource::v1::resource_slice as present;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind::preview(&present::KIND, "v1beta2");
