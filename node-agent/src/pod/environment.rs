//! A container's environment, command and arguments: literals, references and `$(VAR)`.

mod budget;
pub(crate) mod file;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{ConfigMap, Container, EnvVarSource, Pod, Secret, SecretKeySelector};

use super::ConfigError;
use super::field_ref::{self, Facts};
pub(crate) use budget::{Budget, VARIABLES_MAX};

/// The objects a container's environment refers to, by name; the caller has fetched them.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    pub(crate) config_maps: BTreeMap<String, ConfigMap>,
    pub(crate) secrets: BTreeMap<String, Secret>,
    /// The values of `fileKeyRef`s, by volume, path and key.
    pub(crate) files: BTreeMap<[String; 3], String>,
}

/// The names of the ConfigMaps and Secrets that `container` refers to.
pub(crate) fn references(container: &Container) -> (BTreeSet<String>, BTreeSet<String>) {
    let mut config_maps = BTreeSet::new();
    let mut secrets = BTreeSet::new();
    for from in container.env_from.iter().flatten() {
        config_maps.extend(from.config_map_ref.iter().map(|reference| reference.name.clone()));
        secrets.extend(from.secret_ref.iter().map(|reference| reference.name.clone()));
    }
    for source in container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()) {
        config_maps.extend(source.config_map_key_ref.iter().map(|reference| reference.name.clone()));
        secrets.extend(source.secret_key_ref.iter().map(|reference| reference.name.clone()));
    }
    (config_maps, secrets)
}

/// A container's variables.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    /// All values as text, which is what `$(VAR)` gets. Bytes that are not UTF-8 have become U+FFFD.
    pub(crate) text: BTreeMap<String, String>,
    /// The exact values of those that are not UTF-8. Only Secrets have such.
    pub(crate) binary: BTreeMap<String, Vec<u8>>,
}

impl Environment {
    fn set(&mut self, name: String, value: Vec<u8>, budget: &mut Budget) -> Result<(), ConfigError> {
        let text = String::from_utf8_lossy(&value).into_owned();
        budget.take_item(name.len() + text.len())?;

        self.binary.remove(&name);
        if text.as_bytes() != value {
            self.binary.insert(name.clone(), value);
        }
        self.text.insert(name, text);
        Ok(())
    }
}

/// The container's variables. `services` are those that describe Services; any other variable wins over them.
pub(crate) fn variables(
    pod: &Pod,
    container: &Container,
    sources: &Sources,
    services: &BTreeMap<String, String>,
    facts: &Facts,
    budget: &mut Budget,
) -> Result<Environment, ConfigError> {
    services.iter().try_for_each(|(name, value)| budget.take_item(name.len() + value.len()))?;
    let mut all = Environment { text: services.clone(), ..Environment::default() };

    for from in container.env_from.iter().flatten() {
        let prefix = from.prefix.as_deref().unwrap_or_default();
        for (key, value) in imported(from, sources)? {
            all.set(format!("{prefix}{key}"), value.to_vec(), budget)?;
        }
    }

    for variable in container.env.iter().flatten() {
        let value = match (&variable.value, &variable.value_from) {
            (Some(value), _) if !value.is_empty() => {
                Some(expand(value, budget, |name| all.text.get(name))?.into_bytes())
            }
            (_, Some(EnvVarSource { secret_key_ref: Some(reference), .. })) => secret_value(pod, reference, sources)?,
            (_, Some(source)) => referred(pod, container, source, sources, facts)?.map(String::into_bytes),
            (_, None) => Some(Vec::new()),
        };
        if let Some(value) = value {
            all.set(variable.name.clone(), value, budget)?;
        }
    }
    Ok(all)
}

/// Command or arguments with `$(VAR)` replaced. `variables` are sorted by name.
pub(crate) fn words(
    words: Option<&Vec<String>>,
    variables: &[(String, String)],
    budget: &mut Budget,
) -> Result<Vec<String>, ConfigError> {
    let expanded = |word: &String| {
        let word = expand(word, budget, |name| value_of(variables, name))?;
        budget.take_item(word.len()).map(|()| word)
    };
    words.into_iter().flatten().map(expanded).collect()
}

/// A `subPathExpr` with `$(VAR)` replaced. `variables` are sorted by name.
pub(crate) fn sub_path(expression: &str, variables: &[(String, String)]) -> Result<String, ConfigError> {
    let mut missing = BTreeSet::new();
    let path = expand(expression, &Budget::of_path(), |name| {
        // An empty value would give the container more of the volume than its own part.
        let value = value_of(variables, name).filter(|value| !value.is_empty());
        missing.extend(value.is_none().then(|| name.to_owned()));
        value
    })?;
    if missing.is_empty() {
        return Ok(path);
    }
    Err(ConfigError(format!("missing value for {}", Vec::from_iter(missing).join(", "))))
}

fn value_of<'a>(variables: &'a [(String, String)], name: &str) -> Option<&'a String> {
    variables.binary_search_by(|(key, _)| key.as_str().cmp(name)).ok().map(|at| &variables[at].1)
}

/// Replaces `$(NAME)`; `$$` stands for `$`, and an unknown name stays as it is written. It stops once it outgrows the budget.
fn expand<'a>(
    text: &str,
    budget: &Budget,
    mut lookup: impl FnMut(&str) -> Option<&'a String>,
) -> Result<String, ConfigError> {
    // The length of the end that has no `)`, which must not be searched again for each `$(`.
    let unclosed = text.rsplit(')').next().map_or(0, str::len);
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        result.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        if let Some(escaped) = after.strip_prefix('$') {
            result.push('$');
            rest = escaped;
        } else if let Some((name, tail)) =
            after.strip_prefix('(').filter(|_| after.len() > unclosed).and_then(|reference| reference.split_once(')'))
        {
            match lookup(name) {
                Some(value) => result.push_str(value),
                None => result.push_str(&rest[at..rest.len() - tail.len()]),
            }
            budget.check(result.len())?;
            rest = tail;
        } else {
            result.push('$');
            rest = after;
        }
    }
    result.push_str(rest);
    Ok(result)
}

type EnvFrom = k8s_openapi::api::core::v1::EnvFromSource;

fn imported<'a>(from: &EnvFrom, sources: &'a Sources) -> Result<BTreeMap<&'a String, &'a [u8]>, ConfigError> {
    if let Some(reference) = &from.config_map_ref {
        return match sources.config_maps.get(&reference.name) {
            Some(map) => Ok(map.data.iter().flatten().map(|(key, value)| (key, value.as_bytes())).collect()),
            None if reference.optional == Some(true) => Ok(BTreeMap::new()),
            None => Err(missing("configmap", &reference.name)),
        };
    }
    let Some(reference) = &from.secret_ref else { return Ok(BTreeMap::new()) };
    match sources.secrets.get(&reference.name) {
        Some(secret) => Ok(secret.data.iter().flatten().map(|(key, value)| (key, value.0.as_slice())).collect()),
        None if reference.optional == Some(true) => Ok(BTreeMap::new()),
        None => Err(missing("secret", &reference.name)),
    }
}

/// `None` is an optional reference to what does not exist: the variable is left out.
fn referred(
    pod: &Pod,
    container: &Container,
    source: &EnvVarSource,
    sources: &Sources,
    facts: &Facts,
) -> Result<Option<String>, ConfigError> {
    if let Some(reference) = &source.field_ref {
        return field_ref::field(pod, facts, &reference.field_path).map(Some);
    }
    if let Some(reference) = &source.resource_field_ref {
        let named = reference.container_name.as_deref().filter(|name| !name.is_empty());
        let of = named.and_then(|name| super::container(pod, name)).unwrap_or(container);
        return field_ref::resource(of, facts, reference).map(Some);
    }
    if let Some(reference) = &source.config_map_key_ref {
        let optional = reference.optional == Some(true);
        let Some(map) = sources.config_maps.get(&reference.name) else {
            return if optional { Ok(None) } else { Err(missing("configmap", &reference.name)) };
        };
        let value = map.data.as_ref().and_then(|data| data.get(&reference.key)).cloned();
        return if value.is_none() && !optional {
            Err(no_key(pod, "ConfigMap", &reference.name, &reference.key))
        } else {
            Ok(value)
        };
    }
    if let Some(reference) = &source.file_key_ref {
        let (key, path) = (&reference.key, &reference.path);
        return match sources.files.get(&[&reference.volume_name, path, key].map(String::clone)) {
            None if reference.optional != Some(true) => {
                Err(ConfigError(format!("environment variable key {key:?} not found in file {path:?}")))
            }
            value => Ok(value.cloned()),
        };
    }
    Err(ConfigError("a variable's valueFrom names no source this node knows".to_owned()))
}

fn secret_value(pod: &Pod, reference: &SecretKeySelector, sources: &Sources) -> Result<Option<Vec<u8>>, ConfigError> {
    let optional = reference.optional == Some(true);
    let Some(secret) = sources.secrets.get(&reference.name) else {
        return if optional { Ok(None) } else { Err(missing("secret", &reference.name)) };
    };
    match secret.data.as_ref().and_then(|data| data.get(&reference.key)) {
        Some(value) => Ok(Some(value.0.clone())),
        None if optional => Ok(None),
        None => Err(no_key(pod, "Secret", &reference.name, &reference.key)),
    }
}

fn missing(kind: &str, name: &str) -> ConfigError {
    ConfigError(format!("{kind} \"{name}\" not found"))
}

fn no_key(pod: &Pod, kind: &str, name: &str, key: &str) -> ConfigError {
    let namespace = client::pod::namespace(pod);
    ConfigError(format!("couldn't find key {key} in {kind} {namespace}/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(container: serde_json::Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": { "name": "web", "namespace": "shop" }, "spec": { "containers": [container] }
        }))
        .unwrap()
    }

    fn sources() -> Sources {
        let map: ConfigMap = serde_json::from_value(json!({ "data": { "color": "blue" } })).unwrap();
        let secret: Secret = serde_json::from_value(json!({ "data": { "key": "c2VjcmV0" } })).unwrap();
        Sources {
            config_maps: BTreeMap::from([("settings".to_owned(), map)]),
            secrets: BTreeMap::from([("keys".to_owned(), secret)]),
            files: BTreeMap::new(),
        }
    }

    fn evaluate(container: serde_json::Value) -> Result<BTreeMap<String, String>, ConfigError> {
        let pod = pod(container);
        let services = BTreeMap::from([("KUBERNETES_SERVICE_HOST".to_owned(), "10.96.0.1".to_owned())]);
        let container = &pod.spec.as_ref().unwrap().containers[0];
        let found = variables(&pod, container, &sources(), &services, &Facts::default(), &mut Budget::of_process(1))?;
        Ok(found.text)
    }

    #[test]
    fn expands_known_names_only() {
        let known = BTreeMap::from([("A".to_owned(), "1".to_owned())]);
        for (text, expected) in [
            ("x$(A)y", "x1y"),
            ("$$(A)", "$(A)"),
            ("$(B)", "$(B)"),
            ("$(A", "$(A"),
            ("$A $", "$A $"),
            ("$$$(A)", "$1"),
            ("$(A)$(A)", "11"),
        ] {
            assert_eq!(expand(text, &Budget::of_process(1), |name| known.get(name)).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn variables_come_from_everywhere_and_later_ones_win() {
        let found = evaluate(json!({ "name": "a",
            "envFrom": [{ "prefix": "CFG_", "configMapRef": { "name": "settings" } }, { "secretRef": { "name": "keys" } }],
            "env": [
                { "name": "NAME", "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } },
                { "name": "URL", "value": "http://$(KUBERNETES_SERVICE_HOST)/$(NAME)/$(CFG_color)" },
                { "name": "SECRET", "valueFrom": { "secretKeyRef": { "name": "keys", "key": "key" } } },
                { "name": "OPTIONAL", "valueFrom": { "secretKeyRef": { "name": "none", "key": "k", "optional": true } } },
                { "name": "EMPTY" },
            ] }))
        .unwrap();
        assert_eq!(found["URL"], "http://10.96.0.1/web/blue");
        assert_eq!(found["SECRET"], "secret");
        assert_eq!(found["key"], "secret");
        assert_eq!(found["EMPTY"], "");
        assert!(!found.contains_key("OPTIONAL"));
    }

    #[test]
    fn missing_references_say_what_is_missing() {
        for (source, message) in [
            (json!({ "configMapKeyRef": { "name": "none", "key": "k" } }), "configmap \"none\" not found"),
            (
                json!({ "configMapKeyRef": { "name": "settings", "key": "k" } }),
                "couldn't find key k in ConfigMap shop/settings",
            ),
            (json!({ "secretKeyRef": { "name": "none", "key": "k" } }), "secret \"none\" not found"),
            (json!({ "secretKeyRef": { "name": "keys", "key": "k" } }), "couldn't find key k in Secret shop/keys"),
        ] {
            let error = evaluate(json!({ "name": "a", "env": [{ "name": "X", "valueFrom": source }] })).unwrap_err();
            assert_eq!(error.to_string(), message);
        }
    }

    #[test]
    fn variables_that_double_each_other_end_at_the_limit() {
        let doubled = |times: usize| {
            let mut env = vec![json!({ "name": "A", "value": "x" })];
            env.extend(vec![json!({ "name": "A", "value": "$(A)$(A)" }); times]);
            evaluate(json!({ "name": "a", "env": env }))
        };
        assert_eq!(doubled(20).unwrap()["A"].len(), 1 << 20);
        assert!(doubled(64).unwrap_err().0.contains("exceed 4096 KiB"));
    }

    #[test]
    fn every_copy_of_a_large_value_counts() {
        let large = "x".repeat(1 << 20);
        let map: ConfigMap = serde_json::from_value(json!({ "data": { "k": large } })).unwrap();
        let sources = Sources { config_maps: [("large".to_owned(), map)].into(), ..Sources::default() };
        let by_key = json!({ "name": "A", "valueFrom": { "configMapKeyRef": { "name": "large", "key": "k" } } });
        for (field, item) in [("envFrom", json!({ "configMapRef": { "name": "large" } })), ("env", by_key)] {
            for (copies, containers, fits) in [(3, 1, true), (1000, 1, false), (1, 31, true), (1, 1000, false)] {
                let pod = pod(json!({ "name": "a", field: vec![&item; copies] }));
                let (container, mut budget) = (&crate::pod::containers(&pod)[0], Budget::of_process(containers));
                assert_eq!(references(container).0.len(), 1, "it is fetched once");
                let found = variables(&pod, container, &sources, &BTreeMap::new(), &Facts::default(), &mut budget);
                assert_eq!(found.is_ok(), fits, "{field} {copies} {containers}");
            }
        }
        let known = [("A".to_owned(), large)];
        for arguments in [vec!["$(A)".repeat(250_000)], vec!["$(A)".to_owned(); 250_000]] {
            assert!(words(Some(&arguments), &known, &mut Budget::of_process(1)).is_err());
        }
        assert!(sub_path("$(A)", &known).unwrap_err().0.contains("subPathExpr"));
        let unclosed = vec!["$(".repeat(1 << 19)];
        assert!(words(Some(&unclosed), &known, &mut Budget::of_process(1)).unwrap() == unclosed);
    }
}
