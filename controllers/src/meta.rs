//! Helpers for object metadata.

use std::collections::BTreeMap;

use apimachinery::int_or_string::IntOrString;
use apimachinery::selector::LabelSelector;
use apimachinery::stored::{Header, StoredObject};
use apimachinery::view::{Unstructured, View as _};
use client::{Key, Resource};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use k8s_openapi::apimachinery::pkg::util::intstr;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// An object's map of strings, labels or annotations.
pub(crate) type Strings = BTreeMap<String, String>;

/// A Kubernetes object whose type names its resource and kind.
pub(crate) trait Object: kube::Resource<DynamicType = ()> + Serialize + DeserializeOwned {
    /// The resource that holds objects of this type.
    fn resource() -> Resource {
        Resource { group: Self::group(&()), version: Self::version(&()), plural: Self::plural(&()) }
    }
}

impl<T: kube::Resource<DynamicType = ()> + Serialize + DeserializeOwned> Object for T {}

/// A count or percentage made ready to reckon with.
pub(crate) fn int_or_string(value: &intstr::IntOrString) -> IntOrString {
    match value {
        intstr::IntOrString::Int(number) => IntOrString::Int(i64::from(*number)),
        intstr::IntOrString::String(text) => IntOrString::Str(text.clone()),
    }
}

/// Whether a selector selects an object.
pub(crate) fn selects(selector: &LabelSelector, header: &Header) -> bool {
    selector.matches(|key| header.label(key))
}

/// Whether a selector selects labels.
pub(crate) fn selects_labels(selector: &LabelSelector, labels: &Strings) -> bool {
    selector.matches(|key| labels.get(key).map(String::as_str))
}

/// The key of the object with this metadata.
pub(crate) fn key(metadata: &meta::ObjectMeta) -> Key {
    Key::new(metadata.namespace.as_deref().unwrap_or_default(), metadata.name.as_deref().unwrap_or_default())
}

/// The name of an object; empty if it has none yet.
pub(crate) fn name(object: &impl Object) -> &str {
    object.meta().name.as_deref().unwrap_or_default()
}

/// A count as a status holds it.
pub(crate) fn size(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// The uid of the controller that owns an object.
pub(crate) fn controller_uid(object: &StoredObject) -> Option<&str> {
    object.header().owner_references.iter().find(|owner| owner.controller).map(|owner| &*owner.uid)
}

/// The owner reference that makes `object` the controller.
pub(crate) fn controller_reference<T: Object>(object: &T) -> meta::OwnerReference {
    controller_reference_as(&T::api_version(&()), &T::kind(&()), object.meta())
}

/// Like [`controller_reference`], for an object whose type does not name its kind.
pub(crate) fn controller_reference_as(
    api_version: &str,
    kind: &str,
    metadata: &meta::ObjectMeta,
) -> meta::OwnerReference {
    meta::OwnerReference {
        api_version: api_version.to_owned(),
        kind: kind.to_owned(),
        name: metadata.name.clone().unwrap_or_default(),
        uid: metadata.uid.clone().unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// What Events about an object refer to.
pub(crate) fn reference<T: Object>(object: &T) -> ObjectReference {
    reference_as(&T::api_version(&()), &T::kind(&()), object.meta())
}

/// Like [`reference()`], for an object whose type does not name its kind.
pub(crate) fn reference_as(api_version: &str, kind: &str, metadata: &meta::ObjectMeta) -> ObjectReference {
    ObjectReference {
        api_version: Some(api_version.to_owned()),
        kind: Some(kind.to_owned()),
        name: metadata.name.clone(),
        namespace: metadata.namespace.clone(),
        uid: metadata.uid.clone(),
        resource_version: metadata.resource_version.clone(),
        ..ObjectReference::default()
    }
}

/// A patch on the condition that the object is still at the revision it was read at.
pub(crate) fn at_revision(mut patch: Value, resource_version: Option<&str>) -> Value {
    if let Some(resource_version) = resource_version {
        Unstructured::edit(&mut patch).metadata().resource_version().set(resource_version);
    }
    patch
}

/// 32-bit FNV-1a.
pub(crate) fn fnv1a(parts: &[&[u8]]) -> u32 {
    let bytes = parts.iter().flat_map(|part| part.iter());
    bytes.fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// A number in the alphabet of generated names, which spells no words.
pub(crate) fn safe_text(number: u32) -> String {
    const LETTERS: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
    number.to_string().bytes().map(|digit| char::from(LETTERS[usize::from(digit) % LETTERS.len()])).collect()
}

/// A generator of names: a fresh one for each reconcile, from a seed in the view.
pub(crate) struct Names(u64);

impl Names {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// `base` and five random letters.
    pub(crate) fn generate(&mut self, base: &str) -> String {
        // splitmix64
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        apimachinery::names::generate(base, mixed ^ (mixed >> 31))
    }
}
