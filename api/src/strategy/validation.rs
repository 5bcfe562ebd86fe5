//! Create and update validation of any kind.

use apimachinery::{
    object::Object,
    validation::{Errors, Path},
    value::Node,
};

use super::{Kind, metadata};
use crate::meta::check_ratcheted;
use crate::validation_rules::RuleHost;

/// A count that the scale subresource shows has to fit a Scale, whatever the schema allows.
fn check_replicas(path: &str, new: &Object, old: Option<&Object>, errors: &mut Errors) {
    let Some((first, rest)) = path.split_once('.') else { return };
    let [count, before] = [Some(new), old].map(|object| object?.body.member(first)?.at(rest));
    let detail = match count.filter(|_| count != before) {
        None | Some(Node::Int(0..=0x7fff_ffff)) => return,
        Some(Node::Int(0..)) => "should be less than or equal to 2147483647",
        Some(_) => "should be a non-negative integer",
    };
    errors.invalid(&Path::Root.field(&format!(".{path}")), crate::meta::shown(count), detail);
}

impl Kind {
    /// Everything wrong with the metadata of a subresource's body, such as a Scale, that is about an object of this kind.
    pub fn validate_metadata(&self, body: &Object) -> Errors {
        let mut errors = Errors::new();
        metadata::check(self, body, &mut errors);
        errors
    }

    /// Everything wrong with a new object.
    pub fn validate(&self, object: &Object) -> Errors {
        let mut errors = Errors::new();
        if self.stored {
            metadata::check(self, object, &mut errors);
        }
        (self.check)(object, &mut errors);
        (self.check_create)(object, &mut errors);
        if let Some(custom) = self.custom {
            custom.check(object, None, &mut errors);
        }
        errors
    }

    /// Everything wrong with an update.
    pub fn validate_update(&self, new: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        metadata::check_update(self, new, old, &mut errors);
        check_ratcheted(new, old, self.check, &mut errors);
        (self.check_update)(new, old, &mut errors);
        if let Some(custom) = self.custom {
            custom.check(new, Some(old), &mut errors);
        }
        errors
    }

    /// Everything wrong with a custom resource that is created or updated, with a host for its CEL rules. `None` for a
    /// built-in kind.
    pub fn validate_custom(&self, new: &Object, old: Option<&Object>, host: &dyn RuleHost) -> Option<Errors> {
        let (custom, mut errors) = (self.custom?, Errors::new());
        match old {
            Some(old) => metadata::check_update(self, new, old, &mut errors),
            None => metadata::check(self, new, &mut errors),
        }
        custom.check_with(new, old, host, &mut errors);
        for path in self.scale.iter().flat_map(|scale| [scale.replicas, scale.status_replicas]) {
            check_replicas(path, new, old, &mut errors);
        }
        Some(errors)
    }

    /// Everything wrong with an update of the status.
    pub fn validate_status_update(&self, new: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        metadata::check_update(self, new, old, &mut errors);
        (self.check_status_update)(new, old, &mut errors);
        if let Some(custom) = self.custom {
            custom.check(new, Some(old), &mut errors);
        }
        errors
    }

    /// Everything wrong with an update of a part.
    pub fn validate_part_update(&self, part: &str, new: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        metadata::check_update(self, new, old, &mut errors);
        check_ratcheted(new, old, self.check, &mut errors);
        if let Some(part) = self.part(part) {
            (part.check)(new, old, &mut errors);
        }
        errors
    }
}
