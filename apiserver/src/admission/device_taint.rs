//! Defaults a device taint's `timeAdded` to the current time.

use api::{
    Object,
    view::{
        View as _,
        resource::{
            v1::{DeviceTaintRule, ResourceSlice},
            v1beta1,
        },
    },
};

use super::Change;

const GROUP: &str = "resource.k8s.io";

pub(super) fn admit(change: &Change<'_>, object: &mut Object) {
    let now = || api::time::format(change.config.surroundings.now());
    if change.is(GROUP, "devicetaintrules") {
        of_rule(object, &now());
    } else if change.is(GROUP, "resourceslices") {
        of_devices(object, &now());
    }
}

fn of_rule(rule: &mut Object, now: &str) {
    let mut rule = DeviceTaintRule::edit(rule);
    if rule.view().spec().taint().is_set() {
        rule.spec().taint().time_added().set_default(now);
    }
}

fn of_devices(slice: &mut Object, now: &str) {
    for mut device in ResourceSlice::edit(slice).spec().devices().iter_mut() {
        for mut taint in device.taints().iter_mut() {
            taint.time_added().set_default(now);
        }
        for mut taint in v1beta1::Device::edit(&mut *device).basic().taints().iter_mut() {
            taint.time_added().set_default(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(kind: &str, body: &str) -> Object {
        let ty = api::schema::object_type(GROUP, "v1", kind).unwrap();
        api::json::decode(ty, body.as_bytes(), api::json::Options::CHECKED).unwrap().object
    }

    #[test]
    fn a_taint_of_v1beta1_gets_a_time() {
        let text = br#"{"spec": {"devices": [{"basic": {"taints": [{"key": "a"}]}}]}}"#;
        let mut slice =
            api::json::decode(v1beta1::ResourceSlice::TYPE, text, api::json::Options::CHECKED).unwrap().object;
        of_devices(&mut slice, "2026-01-02T03:04:05Z");
        assert_eq!(slice.str_at("spec.devices.0.basic.taints.0.timeAdded"), "2026-01-02T03:04:05Z");
    }

    #[test]
    fn a_taint_without_a_time_gets_one() {
        const NOW: &str = "2026-01-02T03:04:05Z";
        let mut rule = decoded("DeviceTaintRule", r#"{"spec": {"taint": {"key": "a", "effect": "NoExecute"}}}"#);
        of_rule(&mut rule, NOW);
        let text = String::from_utf8(api::json::encode(&rule)).unwrap();
        assert!(text.contains(&format!(r#""timeAdded":"{NOW}""#)), "{text}");
        of_rule(&mut rule, "2027-01-02T03:04:05Z");
        assert_eq!(String::from_utf8(api::json::encode(&rule)).unwrap(), text, "it keeps the one it has");

        let slice =
            r#"{"spec": {"devices": [{"name": "a"}, {"name": "b", "taints": [{"key": "a", "effect": "None"}]}]}}"#;
        let mut slice = decoded("ResourceSlice", slice);
        of_devices(&mut slice, NOW);
        let text = String::from_utf8(api::json::encode(&slice)).unwrap();
        assert_eq!(text.matches(NOW).count(), 1, "{text}");
    }
}
