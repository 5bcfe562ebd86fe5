//! `VolumeAttributesClass` v1beta1: a view of `storage.k8s.io/v1`.

use crate::groups::storage::v1::volume_attributes_class as present;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind::preview(&present::KIND, "v1beta1");
