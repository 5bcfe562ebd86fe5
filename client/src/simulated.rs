//! How to recognise the nodes of `kontiki simulate`, and their pods. Nothing runs there, and nothing responds.
//!
//! A simulated node has the label [`LABEL`] and no address. Kontiki gives it no pod CIDR.

use std::net::Ipv4Addr;

/// The label of a simulated node, with the value `true`; also the key of its taint.
pub const LABEL: &str = "kontiki.io/simulated";
/// The name of a simulated node is this and a number.
pub const NAME_PREFIX: &str = "simulated-";
/// Its pods have addresses in 240.0.0.0/8, a reserved range that is not routed.
const FIRST_OCTET: u8 = 240;

/// The address of a pod on the simulated node with this number.
pub fn pod_address(node: u16, pod: u8) -> Ipv4Addr {
    let [high, low] = node.to_be_bytes();
    Ipv4Addr::new(FIRST_OCTET, high, low, pod)
}

/// Whether an endpoint of a Service, with this node name and address, is a pod on a simulated node.
pub fn is_endpoint(node: Option<&str>, address: Ipv4Addr) -> bool {
    address.octets()[0] == FIRST_OCTET && node.is_some_and(|node| node.starts_with(NAME_PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_simulated_only_if_both_node_and_address_say_so() {
        let address = pod_address(4999, 7);
        assert_eq!(address, Ipv4Addr::new(240, 19, 135, 7));
        assert!(is_endpoint(Some("simulated-4999"), address));
        assert!(!is_endpoint(Some("w1"), address) && !is_endpoint(None, address));
        assert!(!is_endpoint(Some("simulated-1"), Ipv4Addr::new(10, 244, 0, 2)));
    }
}
