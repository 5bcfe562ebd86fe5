//! `ResourceSlice` v1beta1: a view of `resource.k8s.io/v1`, with a device's fields under `basic`.

use apimachinery::{
    schema::{Type, types},
    value::Struct,
    view::{
        Any, Place, View as _,
        resource::{v1, v1beta1::ResourceSlice},
    },
};

use super::requests::copy_name;
use crate::groups::resource::v1::resource_slice as present;
use crate::strategy::{Conversion, Kind, copy_field};

/// The kind.
pub static KIND: Kind = Kind {
    ty: &types::RESOURCE_V1BETA1_RESOURCE_SLICE,
    conversion: Some(Conversion { to_stored, from_stored }),
    // Everything is checked as it is stored, so the paths in errors are those of the present version.
    check: |slice, errors| (present::KIND.check)(&KIND.to_stored(slice.clone()), errors),
    ..Kind::preview(&present::KIND, "v1beta1")
};

fn to_stored(served: Struct) -> Struct {
    let from = ResourceSlice::of(&served);
    let mut stored = without_devices(from, v1::ResourceSlice::TYPE);
    for device in from.spec().devices() {
        v1::ResourceSlice::edit(&mut stored).spec().devices().push_with(|made| {
            copy_name(device.name(), made.name());
            copy_shared(*device.basic(), made);
        });
    }
    stored
}

fn from_stored(stored: Struct) -> Struct {
    let from = v1::ResourceSlice::of(&stored);
    let mut served = without_devices(ResourceSlice::like(from), ResourceSlice::TYPE);
    for device in from.spec().devices() {
        ResourceSlice::edit(&mut served).spec().devices().push_with(|made| {
            copy_name(device.name(), made.name());
            copy_shared(*device, &mut made.basic());
        });
    }
    served
}

/// A slice of type `ty` with all but the devices, whose type differs between the versions.
fn without_devices(from: ResourceSlice<'_>, ty: Type) -> Struct {
    let mut out = Struct::new(ty);
    let mut to = ResourceSlice::edit(&mut out);
    to.metadata().copy_from(*from.metadata());
    copy_shared(*from.spec(), &mut to.spec());
    to.spec().devices().unset();
    out
}

/// Copies the fields that both types have.
fn copy_shared(from: Any<'_>, to: &mut Place<'_>) {
    let Some(from) = from.as_struct() else { return };
    let to = to.make_struct();
    from.iter().for_each(|(field, _)| copy_field(to, from, field.name));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{created, errors, row};

    const MANIFEST: &str = "
spec:
  driver: a.b
  nodeName: n1
  pool: {name: p, resourceSliceCount: 1, generation: 3}
  devices:
  - {name: d, basic: {attributes: {model: {string: x}}, capacity: {memory: {value: 1Gi}}, taints: [{key: k, effect: NoExecute}]}}
  - {name: e, basic: {}}
";

    #[test]
    fn devices_are_stored_flat_and_come_back_the_same() {
        let served = created(&KIND, MANIFEST);
        let stored = KIND.to_stored(served.clone());
        assert_eq!(stored.str_at("spec.devices.0.attributes.model.string"), "x");
        assert_eq!(stored.str_at("spec.devices.0.capacity.memory.value"), "1Gi");
        assert_eq!(KIND.from_stored(stored).body, served.body);
        assert_eq!(row(&KIND, MANIFEST), "web | n1 | a.b | p | <unknown>");
    }

    #[test]
    fn mistakes_are_told_as_the_present_version_tells_them() {
        assert_eq!(errors(&KIND, MANIFEST), Vec::<String>::new());
        assert_eq!(
            errors(&KIND, &MANIFEST.replace("string: x", "version: x")),
            [
                "spec.devices[0].attributes[model].version: Invalid value: \"x\": must be a string compatible with semver.org spec 2.0.0"
            ]
        );
    }
}
