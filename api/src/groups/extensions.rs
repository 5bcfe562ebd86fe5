//! The removed group `extensions`, as far as old manifests use it.

pub mod v1beta1;
