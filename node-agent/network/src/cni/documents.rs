//! Views of CNI's documents. They stay JSON, because plugins add fields of their own, which must be passed on.

use apimachinery::view::List;

apimachinery::view! {
    /// What a plugin prints after ADD.
    pub(super) struct Success, SuccessMut {
        "cniVersion" cni_version: &'a str,
        "interfaces" interfaces: List<'a, Interface<'a>>,
        "ips" ips: List<'a, Address<'a>>,
    }

    /// A link that a plugin has made.
    pub(super) struct Interface, InterfaceMut {
        "name" name: &'a str,
    }

    /// An address with its prefix length, and the index of its interface.
    pub(super) struct Address, AddressMut {
        "address" address: &'a str,
        "interface" interface: Option<i64>,
    }

    /// What a plugin prints when it fails.
    pub(super) struct Failure, FailureMut {
        "msg" message: Option<&'a str>,
        "details" details: Option<&'a str>,
    }
}
