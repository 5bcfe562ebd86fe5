//! `Scale`: the body of the `scale` subresource.

use apimachinery::{
    object::Object,
    schema::types,
    selector::LabelSelector,
    validation::{Errors, Path},
    view::{View as _, autoscaling::v1::Scale},
};

use crate::meta;
use crate::strategy::{Kind, ScaleFields};

const API_VERSION: &str = "autoscaling/v1";

/// The Scale of an object; nothing if its kind has none.
pub fn of(kind: &Kind, object: &Object) -> Option<Object> {
    let ScaleFields { replicas, status_replicas, selector } = kind.scale.as_ref()?;
    let mut scale = Object::new(API_VERSION, "Scale", &types::AUTOSCALING_V1_SCALE);
    scale.metadata_mut();
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        meta::copy(&mut scale, object, field);
    }
    let count = |path: &str| object.body.i64_at(path).unwrap_or(0);
    let mut editor = Scale::edit(&mut scale);
    editor.spec().make_struct();
    // A tree holds no zero in a field that is not a pointer.
    if count(replicas) != 0 {
        editor.spec().replicas().set(count(replicas));
    }
    editor.status().replicas().set(count(status_replicas));
    if let Some(selector) = object.at(selector).and_then(LabelSelector::from_object) {
        editor.status().selector().set(selector.to_string());
    }
    Some(scale)
}

/// Writes the count that a Scale wishes into the object.
pub fn apply(kind: &Kind, object: &mut Object, scale: &Object) {
    if let Some(fields) = &kind.scale {
        object.set(fields.replicas, Scale::like(scale).spec().replicas());
    }
}

/// Everything wrong with a Scale.
pub fn validate(scale: &Object) -> Errors {
    let mut errors = Errors::new();
    let replicas = Scale::like(scale).spec().replicas();
    if replicas < 0 {
        let path = Path::Root.field("spec");
        errors.invalid(&path.field("replicas"), replicas, "must be greater than or equal to 0");
    }
    errors
}
