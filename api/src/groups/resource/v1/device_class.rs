//! `DeviceClass`: a category of devices that claims request by name.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{List, View as _, resource::v1::DeviceClass},
};

use super::configuration::{self, CONFIGURATIONS_MAX};
use crate::groups::core::v1::resource_name::is_extended;
use crate::strategy::{Generation, Kind, Scope};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "deviceclasses",
    scope: Scope::Cluster,
    generation: Generation::Spec,
    check,
    ..Kind::BASE.for_type(&types::RESOURCE_V1_DEVICE_CLASS)
};

fn check(class: &Object, errors: &mut Errors) {
    let spec = DeviceClass::of(class).spec();
    let path = Path::SPEC;
    configuration::check_selectors(spec.selectors(), &path.field("selectors"), errors);
    configuration::check_all(
        List::like(spec.config()),
        CONFIGURATIONS_MAX,
        &path.field("config"),
        errors,
        |_, _, _| {},
    );
    let name = spec.extended_resource_name();
    if let Some(name) = name.filter(|name| !is_extended(name)) {
        errors.invalid(&path.field("extendedResourceName"), name, "must be a valid extended resource name");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "spec: {selectors: [{cel: {expression: 'true'}}], extendedResourceName: a.b/gpu}", &[]),
            (
                &KIND,
                r#"spec: {selectors: [{cel: {expression: "cel.bind(gpu, device.capacity['a.b'], gpu.memory.isLessThan(quantity('1Gi'))) && device.attributes['a.b'].model.startsWith('x')"}}]}"#,
                &[],
            ),
            (
                &KIND,
                "spec: {selectors: [{}, {cel: {expression: '1'}}], config: [{}, {opaque: {driver: a.b, parameters: 1}}], extendedResourceName: cpu}",
                &[
                    "spec.selectors[0].cel: Required value",
                    "spec.selectors[1].cel.expression: Invalid value: \"1\": must evaluate to bool or the unknown type, not int",
                    "spec.config[0].opaque: Required value",
                    "spec.config[1].opaque.parameters: Invalid value: \"<value omitted>\": must be a valid JSON object",
                    "spec.extendedResourceName: Invalid value: \"cpu\": must be a valid extended resource name",
                ],
            ),
        ]);
        assert_eq!(row(&KIND, "spec: {}"), "web | <unknown>");
    }
}
