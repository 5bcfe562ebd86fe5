//! The ConfigMap with the open ACME challenges, from which each proxy gets its own.
//!
//! It has a key for each namespace that has an order open, with a line `PROXY RESPONSE` for each challenge.

use ::ingress::route_table::Configuration;
use client::Key;
use k8s_openapi::api::core::v1::ConfigMap;

use crate::framework::caches::Caches;

const NAMESPACE: &str = "kube-system";
/// It begins like the name of the Ingresses' proxy, so a change wakes that one's controller.
const NAME: &str = "kontiki-ingress-challenges";

pub(crate) fn key() -> Key {
    Key::new(NAMESPACE, NAME)
}

pub(crate) fn is_key(key: &Key) -> bool {
    &*key.name == NAME && &*key.namespace == NAMESPACE
}

pub(crate) fn line(proxy: &Key, response: &str) -> String {
    format!("{proxy} {response}\n")
}

/// Adds the open challenges of a proxy to what it serves.
pub(super) fn add(caches: &Caches, proxy: &Key, configuration: &mut Configuration) {
    let open = caches.typed::<ConfigMap>(&key()).and_then(|map| map.data).unwrap_or_default();
    let start = format!("{proxy} ");
    for response in open.values().flat_map(|lines| lines.lines()).filter_map(|line| line.strip_prefix(&start)) {
        configuration.add_challenge(response);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{caches, see};

    #[test]
    fn a_proxy_gets_only_its_own_challenges() {
        let (caches, own, other) = (caches(""), Key::new("a", "gw"), Key::new("a", "gw2"));
        let data = json!({"a": line(&own, "one.key") + &line(&other, "two.key")});
        see(&caches, json!({"kind": "ConfigMap", "metadata": {"namespace": NAMESPACE, "name": NAME}, "data": data}));
        let (mut served, mut expected) = (Configuration::default(), Configuration::default());
        add(&caches, &own, &mut served);
        expected.add_challenge("one.key");
        assert_eq!(served, expected);
    }
}
