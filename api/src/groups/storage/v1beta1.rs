//! Version v1beta1 of the group.

pub mod volume_attributes_class;
