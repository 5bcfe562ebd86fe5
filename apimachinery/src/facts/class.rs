//! The class of a claim, a volume or an Ingress, and which class is the default.
//!
//! A parameter named `annotation` looks up an annotation of the object by its key.

use std::cmp::Reverse;

use crate::view::core::v1::PersistentVolumeClaim;
use crate::view::{Any, View as _};

/// The predecessor of `spec.storageClassName`.
pub const STORAGE_CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
/// The predecessor of `spec.ingressClassName`.
pub const INGRESS_CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// Marks a default StorageClass.
pub const DEFAULT_STORAGE_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
const DEFAULT_STORAGE_CLASS_BETA: &str = "storageclass.beta.kubernetes.io/is-default-class";
/// Marks a default IngressClass.
pub const DEFAULT_INGRESS_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";
/// Marks an IngressClass that is meant to answer at the address of the built-in one.
pub const SHARED_ADDRESS: &str = "kontiki.io/shared-address";

/// The class of a claim or a volume. The annotation wins over the field, even if it is empty.
///
/// An empty name means no class. A claim with `None` gets the default class.
pub fn storage_class<'a>(field: Option<&'a str>, annotation: impl Fn(&str) -> Option<&'a str>) -> Option<&'a str> {
    annotation(STORAGE_CLASS_ANNOTATION).or(field)
}

/// [`storage_class`] for a claim or a volume that a view can read.
pub fn storage_class_of<'a>(object: impl Into<Any<'a>>) -> Option<&'a str> {
    let object = PersistentVolumeClaim::like(object);
    storage_class(object.spec().storage_class_name(), |key| object.metadata().annotations().get(key))
}

/// The class of an Ingress. The field wins over the annotation.
pub fn ingress_class<'a>(field: Option<&'a str>, annotation: impl Fn(&str) -> Option<&'a str>) -> Option<&'a str> {
    field.or_else(|| annotation(INGRESS_CLASS_ANNOTATION))
}

/// Whether a StorageClass is marked as a default.
pub fn is_default_storage_class<'a>(annotation: impl Fn(&str) -> Option<&'a str>) -> bool {
    [DEFAULT_STORAGE_CLASS, DEFAULT_STORAGE_CLASS_BETA].into_iter().any(|key| annotation(key) == Some("true"))
}

/// Whether an IngressClass is marked as a default.
pub fn is_default_ingress_class<'a>(annotation: impl Fn(&str) -> Option<&'a str>) -> bool {
    annotation(DEFAULT_INGRESS_CLASS) == Some("true")
}

/// Whether a further IngressClass names the shared proxy without [`SHARED_ADDRESS`]. It may be meant to be private, and is not served.
pub fn shares_address_unmarked<'a>(name: &str, controller: &str, annotation: impl Fn(&str) -> Option<&'a str>) -> bool {
    controller == "kontiki.io/ingress-controller" && name != "kontiki" && annotation(SHARED_ADDRESS) != Some("true")
}

/// Chooses among the creation times and names of the classes that are marked as a default: the newest, then the first by name.
pub fn default_among<Time: Ord>(marked: impl IntoIterator<Item = (Time, String)>) -> Option<String> {
    let (_, name) = marked.into_iter().map(|(created, name)| (Reverse(created), name)).min()?;
    Some(name)
}
