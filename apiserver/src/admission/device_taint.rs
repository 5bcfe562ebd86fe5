//! Defaults a device taint's `timeAdded` to the current time, and renews it when a rule's effect changes.

use apimachinery::{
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
    let now = || apimachinery::time::format(change.config.env.now());
    if change.is(GROUP, "devicetaintrules") {
        of_rule(object, change.old, &now());
    } else if change.is(GROUP, "resourceslices") {
        of_devices(object, &now());
    }
}

fn of_rule(rule: &mut Object, old: Option<&Object>, now: &str) {
    // `tolerationSeconds` counts from this time, which must not include a trial with the effect `None`.
    let taint = DeviceTaintRule::of(&*rule).spec().taint();
    let is_outdated = old
        .map(|old| DeviceTaintRule::of(old).spec().taint())
        .is_some_and(|before| before.effect() != taint.effect() && before.time_added() == taint.time_added());

    let mut rule = DeviceTaintRule::edit(rule);
    if is_outdated {
        rule.spec().taint().time_added().set(now);
    } else if rule.view().spec().taint().is_set() {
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
        let ty = apimachinery::schema::object_type(GROUP, "v1", kind).unwrap();
        apimachinery::codec::json::decode(ty, body.as_bytes(), apimachinery::codec::json::Options::CHECKED)
            .unwrap()
            .object
    }

    #[test]
    fn a_taint_of_v1beta1_gets_a_time() {
        let text = br#"{"spec": {"devices": [{"basic": {"taints": [{"key": "a"}]}}]}}"#;
        let mut slice = apimachinery::codec::json::decode(
            v1beta1::ResourceSlice::TYPE,
            text,
            apimachinery::codec::json::Options::CHECKED,
        )
        .unwrap()
        .object;
        of_devices(&mut slice, "2026-01-02T03:04:05Z");
        assert_eq!(slice.str_at("spec.devices.0.basic.taints.0.timeAdded"), "2026-01-02T03:04:05Z");
    }

    #[test]
    fn a_new_effect_gets_a_new_time_unless_the_client_gives_one() {
        let time = |year: u16| format!("{year}-01-01T00:00:00Z");
        let rule = |effect: &str, year| {
            let taint = serde_json::json!({ "key": "a", "effect": effect, "timeAdded": time(year) });
            decoded("DeviceTaintRule", &serde_json::json!({ "spec": { "taint": taint } }).to_string())
        };
        for (effect, given, expected) in [("None", 2020, 2020), ("NoExecute", 2020, 2026), ("NoExecute", 2021, 2021)] {
            let mut new = rule(effect, given);
            of_rule(&mut new, Some(&rule("None", 2020)), &time(2026));
            assert_eq!(
                apimachinery::codec::json::encode(&new),
                apimachinery::codec::json::encode(&rule(effect, expected)),
                "{effect} {given}"
            );
        }
    }

    #[test]
    fn a_taint_without_a_time_gets_one() {
        const NOW: &str = "2026-01-02T03:04:05Z";
        let mut rule = decoded("DeviceTaintRule", r#"{"spec": {"taint": {"key": "a", "effect": "NoExecute"}}}"#);
        of_rule(&mut rule, None, NOW);
        let text = String::from_utf8(apimachinery::codec::json::encode(&rule)).unwrap();
        assert!(text.contains(&format!(r#""timeAdded":"{NOW}""#)), "{text}");
        of_rule(&mut rule, None, "2027-01-02T03:04:05Z");
        assert_eq!(
            String::from_utf8(apimachinery::codec::json::encode(&rule)).unwrap(),
            text,
            "it keeps the one it has"
        );

        let slice =
            r#"{"spec": {"devices": [{"name": "a"}, {"name": "b", "taints": [{"key": "a", "effect": "None"}]}]}}"#;
        let mut slice = decoded("ResourceSlice", slice);
        of_devices(&mut slice, NOW);
        let text = String::from_utf8(apimachinery::codec::json::encode(&slice)).unwrap();
        assert_eq!(text.matches(NOW).count(), 1, "{text}");
    }
}
