//! `DeviceClass` v1beta1: a view of `resource.k8s.io/v1`.

use crate::groups::resource::v1::device_class as present;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind::preview(&present::KIND, "v1beta1");
