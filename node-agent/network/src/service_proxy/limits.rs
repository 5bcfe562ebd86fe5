//! How much one Service may cost every node, for each IP family. The API limits each of its lists, but not their products.

use client::event_recorder::Event;
use k8s_openapi::api::core::v1::Service;
use kube::Resource as _;

use crate::dns::POD_PORTS_MAX;

/// Its ports times its external IPs and load balancer addresses.
pub(super) const FRONTENDS_MAX: usize = 30_000;
/// All of its frontends times its endpoints.
pub(super) const ENDPOINTS_MAX: usize = 100_000;
/// Its source ranges, each of which is a rule.
pub(super) const RANGES_MAX: usize = 10_000;
/// Those times the frontends that they guard.
pub(super) const RANGE_USES_MAX: usize = 100_000;

/// A limit that a Service exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Excess {
    Frontends,
    Endpoints,
    SourceRanges,
    SrvRecords,
}

impl Excess {
    /// The Event that says what follows from it.
    pub(super) fn event(self, service: &Service) -> Event {
        let message = match self {
            Self::Frontends => format!(
                "The Service is open only at its cluster IP and node ports, because its ports times its other addresses exceed \
                 {FRONTENDS_MAX}: use fewer of either"
            ),
            Self::Endpoints => format!(
                "Each node uses only some of the endpoints, because ports times addresses times endpoints exceed \
                 {ENDPOINTS_MAX}: use fewer ports"
            ),
            Self::SourceRanges => format!(
                "The load balancer's addresses are closed, because the source ranges exceed {RANGES_MAX}, or \
                 {RANGE_USES_MAX} when counted for each port and address: merge the ranges"
            ),
            Self::SrvRecords => format!(
                "Some endpoints have no SRV records, because ports times endpoints exceed {POD_PORTS_MAX}: use fewer ports"
            ),
        };
        let about = service.object_ref(&());
        Event::warning(about, "ServiceTooLarge", message)
    }
}
