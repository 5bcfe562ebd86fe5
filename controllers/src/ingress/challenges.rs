//! The ConfigMap with the open ACME challenges, from which each proxy gets its own.
//!
//! It has a key for each namespace that has an order open, with a line `PROXY RESPONSE` for each challenge.

use std::borrow::Cow;

use ::ingress::acme::add_challenge;
use ::ingress::table::Certificates;
use client::Key;
use k8s_openapi::api::core::v1::ConfigMap;

use crate::framework::caches::Caches;
use crate::framework::caches::resources::CONFIG_MAPS;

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

/// The certificates of a proxy, and its challenges.
pub(super) fn added<'a>(caches: &Caches, proxy: &Key, certificates: &'a Certificates) -> Cow<'a, Certificates> {
    let open = caches.typed::<ConfigMap>(&CONFIG_MAPS, &key()).and_then(|map| map.data).unwrap_or_default();
    let (mut all, start) = (Cow::Borrowed(certificates), format!("{proxy} "));
    for response in open.values().flat_map(|lines| lines.lines()).filter_map(|line| line.strip_prefix(&start)) {
        add_challenge(all.to_mut(), response);
    }
    all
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
        let names: Vec<String> = added(&caches, &own, &Certificates::new()).keys().cloned().collect();
        assert_eq!(names, ["acme:one"]);
    }
}
