//! API aggregation: the servers that APIServices name, and what this master knows about them.
//!
//! [`crate::controllers::api_services`] keeps this state current, and [`crate::handlers::aggregated`] proxies requests.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
};

use apimachinery::view::{
    View as _,
    apiregistration::v1::{APIService, APIServiceCondition},
};
use arc_swap::ArcSwap;
use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{discovery::remote::Remote, remote::service_dialer::Client, request::info::RequestInfo};

pub(crate) mod front_proxy;

use front_proxy::FrontProxy;

/// The type of an APIService's condition.
pub(crate) const AVAILABLE: &str = "Available";
/// Its reason while there is no Service.
pub(crate) const LOCAL: &str = "Local";

/// All aggregated servers.
#[derive(Default)]
pub(crate) struct Aggregation {
    /// By the APIService's name.
    pub(crate) backends: ArcSwap<BTreeMap<String, Arc<Backend>>>,
    /// Set once the APIServices have been read.
    pub(crate) loaded: AtomicBool,
    /// Changes with any APIService and any verdict.
    pub(crate) changes: watch::Sender<()>,
    pub(crate) front_proxy: watch::Sender<Option<Arc<FrontProxy>>>,
}

/// The part of an APIService that says where requests go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Spec {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) namespace: String,
    pub(crate) service: String,
    pub(crate) port: u16,
    pub(crate) ca_bundle: Vec<u8>,
    pub(crate) skip_verify: bool,
}

/// The server of one group and version.
pub(crate) struct Backend {
    pub(crate) spec: Spec,
    pub(crate) client: Client,
    /// Cancelled when the APIService is deleted or names another server, and at shutdown.
    pub(crate) retired: CancellationToken,
    /// Asks for a check now.
    pub(crate) wake: Notify,
    pub(crate) state: Mutex<State>,
}

/// What changes while a server stays registered.
pub(crate) struct State {
    /// When the APIService was last written.
    pub(crate) written: Instant,
    /// Whether its condition says that the server is available.
    pub(crate) reported_available: bool,
    /// The result of this master's last check.
    pub(crate) verdict: Option<Verdict>,
    /// What discovery and OpenAPI show.
    pub(crate) remote: Remote,
    /// Cancelled to end watches, and requests that wait for a response.
    pub(crate) requests: CancellationToken,
}

/// The reason and message of the condition Available.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Verdict {
    const PASSED: &str = "Passed";

    pub(crate) fn passed() -> Self {
        Self { reason: Self::PASSED, message: "all checks passed".to_owned() }
    }

    pub(crate) fn local() -> Self {
        Self { reason: LOCAL, message: "Local APIServices are always available".to_owned() }
    }

    pub(crate) fn is_available(&self) -> bool {
        [Self::PASSED, LOCAL].contains(&self.reason)
    }
}

impl Aggregation {
    /// The server of a request for a resource, or for the discovery document of a version.
    pub(crate) fn backend_of(&self, info: &RequestInfo) -> Option<Arc<Backend>> {
        // The core group and paths outside the API are never aggregated.
        let rest = info.path().strip_prefix("/apis/")?;
        let backends = self.backends.load();
        if backends.is_empty() {
            return None;
        }
        let (group, version) = match info.is_resource() {
            true => (info.group(), info.version()),
            false => rest.trim_end_matches('/').split_once('/')?,
        };
        backends.values().find(|backend| backend.spec.group == group && backend.spec.version == version).cloned()
    }
}

impl Spec {
    /// `None` for an APIService without a Service. An earlier release stored Services for built-in versions, too; they are
    /// never used.
    pub(crate) fn of(api_service: APIService<'_>) -> Option<Self> {
        let spec = api_service.spec();
        let service = spec.service().present()?;
        if !api::kind::in_version(spec.group(), spec.version()).is_empty() {
            return None;
        }
        let bundle = spec.ca_bundle().replace(['\r', '\n'], "");
        Some(Self {
            group: spec.group().to_owned(),
            version: spec.version().to_owned(),
            namespace: service.namespace().to_owned(),
            service: service.name().to_owned(),
            port: service.port().and_then(|port| u16::try_from(port).ok()).unwrap_or(443),
            ca_bundle: STANDARD.decode(&bundle).unwrap_or_else(|_| bundle.into_bytes()),
            skip_verify: spec.insecure_skip_tls_verify(),
        })
    }
}

/// The condition Available of an APIService.
pub(crate) fn condition(api_service: APIService<'_>) -> Option<APIServiceCondition<'_>> {
    api_service.status().conditions().iter().find(|condition| condition.type_() == AVAILABLE)
}
