//! The Node's `ExternalIP` from `--node-external-address`. An annotation says which one is the agent's: others are left alone.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::NodeAddress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

const ANNOTATION: &str = "kontiki.io/external-address";
const TYPE: &str = "ExternalIP";

/// Puts `wanted` in place of the address that an agent has set before. Returns the patch of the metadata that has to go with it.
pub(super) fn set(addresses: &mut Vec<NodeAddress>, metadata: &ObjectMeta, wanted: Option<IpAddr>) -> Option<Value> {
    let former = metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION));
    let wanted = wanted.map(|address| address.to_string());
    let has_changed = former != wanted.as_ref();
    addresses.retain(|it| !(has_changed && it.type_ == TYPE && Some(&it.address) == former));
    let own = wanted.clone().map(|address| NodeAddress { address, type_: TYPE.to_owned() });
    let missing = own.filter(|own| !addresses.contains(own));
    addresses.extend(missing);
    has_changed.then(|| json!({ "annotations": { ANNOTATION: wanted } }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agent_replaces_and_removes_only_its_own_address() {
        let external = |host: &u8| NodeAddress { address: format!("203.0.113.{host}"), type_: TYPE.to_owned() };
        for (present, former, wanted, expected) in [
            (vec![9], None, None, vec![9]),
            (vec![9], None, Some(1), vec![9, 1]),
            (vec![9, 1], Some(1), Some(1), vec![9, 1]),
            (vec![9], Some(1), Some(1), vec![9, 1]),
            (vec![1, 9], Some(1), Some(2), vec![9, 2]),
            (vec![9, 2], Some(2), None, vec![9]),
        ] {
            let annotations = former.map(|host: u8| [(ANNOTATION.to_owned(), external(&host).address)].into());
            let mut addresses: Vec<NodeAddress> = present.iter().map(external).collect();
            let address = wanted.map(|host: u8| IpAddr::from([203, 0, 113, host]));
            let patch = set(&mut addresses, &ObjectMeta { annotations, ..ObjectMeta::default() }, address);
            assert_eq!(addresses, expected.iter().map(external).collect::<Vec<_>>());
            assert_eq!(patch, (former != wanted).then(|| json!({ "annotations": { ANNOTATION: address } })));
        }
    }
}
