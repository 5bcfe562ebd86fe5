//! Parsers of flag values: node labels and taints.

use apimachinery::names;
use k8s_openapi::api::core::v1::Taint;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// `KEY=VALUE`, with a key that a node may set itself.
pub(super) fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write it like disk=ssd")?;
    check(key, value)?;
    if !kontiki_api::node_identity::is_own_label(key) {
        return Err(format!("a node may not give itself this label: use `kubectl label node NAME {text}`"));
    }
    Ok((key.to_owned(), value.to_owned()))
}

/// `KEY[=VALUE]:EFFECT`.
pub(super) fn taint(text: &str) -> Result<Taint, String> {
    let form = || format!("write it like dedicated=db:NoSchedule; the effects are {}", EFFECTS.join(", "));
    let (pair, effect) = text.rsplit_once(':').filter(|(_, effect)| EFFECTS.contains(effect)).ok_or_else(form)?;
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    check(key, value)?;
    let value = (!value.is_empty()).then(|| value.to_owned());
    Ok(Taint { key: key.to_owned(), value, effect: effect.to_owned(), ..Taint::default() })
}

fn check(key: &str, value: &str) -> Result<(), String> {
    let problems = [names::qualified_name(key), names::label_value(value)].concat();
    if problems.is_empty() { Ok(()) } else { Err(problems.join("; ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_taints_are_checked() {
        assert_eq!(label("topology.kubernetes.io/zone=").unwrap().1, "");
        assert!(label("node-role.kubernetes.io/worker=").unwrap_err().contains("kubectl label"));
        assert!(["disk", "=ssd", "a b=c", "a=b=c"].iter().all(|text| label(text).is_err()));

        let Taint { key, value, effect, .. } = taint("example.com/gpu=yes:NoExecute").unwrap();
        assert_eq!((key.as_str(), value.as_deref(), effect.as_str()), ("example.com/gpu", Some("yes"), "NoExecute"));
        assert_eq!(taint("gpu:NoSchedule").unwrap().value, None);
        assert!(["gpu", "gpu=yes", "gpu:Never", ":NoSchedule"].iter().all(|text| taint(text).is_err()));
    }
}
