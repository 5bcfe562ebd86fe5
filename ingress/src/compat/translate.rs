//! The translation, with results in the types of 0.2.0.

use super::table::{Certificates, Table};
use crate::route_table::{self, format::Content as _};
pub use crate::translation::{Cluster, Metadata, Reference};

/// What one proxy serves.
#[derive(Debug, Default)]
pub struct Configuration {
    /// Routes and endpoints.
    pub table: Table,
    /// The certificates that the table names, and no others.
    pub certificates: Certificates,
}

impl Configuration {
    fn of(typed: &route_table::Configuration) -> Self {
        Self { table: typed.table.to_legacy(), certificates: typed.credentials.to_legacy() }
    }
}

/// The translation of Ingresses.
pub mod ingress {
    use jiff::Timestamp;

    use super::{Cluster, Configuration};
    use crate::translation::ingress as typed;
    pub use crate::translation::ingress::{Claims, HTTP_PORT, HTTPS_PORT, Ingress, Warning};

    /// The ConfigMap beside the proxy that stores the [`Claims`] until there are HostClaims.
    pub const RECORD: &str = "kontiki-ingress-hosts";
    /// Their key in it.
    pub const RECORD_KEY: &str = "hosts";

    /// The result of a translation.
    #[derive(Debug)]
    pub struct Translation<'a> {
        /// What the proxy serves.
        pub configuration: Configuration,
        /// What the owners of the Ingresses should fix.
        pub warnings: Vec<Warning<'a>>,
        /// The input of the next translation. It must be stored before the table is published.
        pub claims: Claims,
    }

    /// The table for `ingresses` if no host was claimed before, and the warnings about them.
    pub fn translate<'a>(ingresses: &'a [Ingress], cluster: &dyn Cluster) -> (Configuration, Vec<Warning<'a>>) {
        let Translation { configuration, warnings, .. } = translate_with(ingresses, cluster, &Claims::default(), 0);
        (configuration, warnings)
    }

    /// Translates `ingresses` with the claims of the last translation. `now` is in seconds of Unix time.
    pub fn translate_with<'a>(
        ingresses: &'a [Ingress],
        cluster: &dyn Cluster,
        recorded: &Claims,
        now: i64,
    ) -> Translation<'a> {
        let now = Timestamp::from_second(now).unwrap_or_default();
        let typed::Translation { configuration, warnings, claims } =
            typed::translate(ingresses, cluster, recorded, now);
        Translation { configuration: Configuration::of(&configuration), warnings, claims }
    }
}

/// The translation of a Gateway.
pub mod gateway {
    use std::collections::BTreeSet;
    use std::net::IpAddr;

    use serde_json::Value;

    use super::Configuration;
    use crate::translation::gateway as typed;
    pub use crate::translation::gateway::{
        BackendTlsPolicy, CONTROLLER_NAME, GROUP, Gateway, GatewayClass, Infrastructure, Input, ListenerSet,
        ProxyState, ReferenceGrant, Route, class_conditions, detached, detached_from, supported_features,
        unserved_conditions,
    };

    /// The result of a translation.
    #[derive(Debug)]
    pub struct Output {
        /// What the proxy serves.
        pub configuration: Configuration,
        /// The TCP ports of its Service. Without ports, the Gateway needs no proxy.
        pub ports: BTreeSet<u16>,
        /// The addresses that the Gateway asks for.
        pub addresses: Vec<IpAddr>,
        /// The Gateway's `addresses`, `conditions`, `listeners` and, if there are any, `attachedListenerSets`.
        pub status: Value,
        /// For each route of the input, its new `status.parents` if that changes.
        pub route_parents: Vec<Option<Vec<Value>>>,
    }

    /// The result of [`translate_with`].
    #[derive(Debug)]
    pub struct Outcome {
        /// What [`translate`] returns.
        pub output: Output,
        /// The UDP ports of the proxy's Service.
        pub udp_ports: BTreeSet<u16>,
        /// For each ListenerSet, its new status if that changes.
        pub set_statuses: Vec<Option<Value>>,
        /// For each policy of the input, its new `status.ancestors` if that changes.
        pub policy_ancestors: Vec<Option<Vec<Value>>>,
    }

    /// Translates a Gateway of a built-in class that has no ListenerSets.
    pub fn translate(input: &Input<'_>) -> Output {
        translate_with(input, &[]).output
    }

    /// Translates a Gateway of a built-in class, and the ListenerSets that name it.
    pub fn translate_with(input: &Input<'_>, sets: &[ListenerSet]) -> Outcome {
        let typed::Translation {
            configuration,
            ports,
            addresses,
            status,
            route_parents,
            udp_ports,
            set_statuses,
            policy_ancestors,
        } = typed::translate(input, sets);
        let output =
            Output { configuration: Configuration::of(&configuration), ports, addresses, status, route_parents };
        Outcome { output, udp_ports, set_statuses, policy_ancestors }
    }
}
