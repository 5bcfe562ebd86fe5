//! Posts to a webhook that a kubeconfig describes, and follows changes to that file and to those that it names.

use std::{net::IpAddr, path::Path, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderValue, Request, StatusCode, header};
use tokio_util::task::TaskTracker;

use super::{
    Client, ServiceDialer, Target,
    kubeconfig::{self, Webhook},
};
use crate::config::file::{self, ConfigError};

/// How long a webhook may take, as in Kubernetes.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_MAX: usize = 1 << 20;

/// An authentication, authorization or audit webhook.
pub(crate) struct Remote(ArcSwap<Link>);

struct Link {
    client: Client,
    path: String,
    authorization: Option<HeaderValue>,
}

/// Why a call failed. It never quotes the response, which may repeat a token.
pub(crate) struct Failure {
    pub(crate) message: String,
    /// The webhook is there, and may do better in a moment.
    pub(crate) is_transient: bool,
}

impl ServiceDialer {
    /// Reads the kubeconfig. A webhook that is down is no error.
    pub(crate) fn remote(&self, path: &Path) -> Result<Arc<Remote>, ConfigError> {
        // A shutdown does not wait for the connections to a webhook that hangs.
        let (dialer, own_path) = (Self { tasks: TaskTracker::new(), ..self.clone() }, path.to_owned());
        let link = move |text: &str| Webhook::parse(text).map(|config| dialer.link(config, &own_path));
        let first = kubeconfig::read(path).and_then(|text| Ok((link(&text)?, text)));
        let (first, text) = first.map_err(|reason| ConfigError::in_file(path, reason))?;
        let remote = Arc::new(Remote(ArcSwap::from_pointee(first)));
        let shared = remote.clone();
        let reload = move |text: &str| link(text).map(|next| shared.0.store(Arc::new(next)));
        let follow = file::follow_with(path.to_owned(), text, kubeconfig::read, reload);
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(follow).boxed());
        Ok(remote)
    }

    fn link(&self, config: Webhook, path: &Path) -> Link {
        let Webhook { host, port, tls, .. } = config;
        let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        let file = path.display();
        if config.withholds_credentials {
            tracing::warn!(%file, "a webhook's credentials are not sent over plain HTTP: use an https URL");
        }
        if !is_local && tls.as_ref().is_none_or(|tls| tls.skip_verify) {
            tracing::warn!(%file, "others on the network can pose as this webhook: use https and certificate-authority");
        }
        let is_plain = tls.is_none();
        let mut client = self.client(Target::Host { host, port }, &tls.unwrap_or_default());
        if let Ok(settings) = &mut client.settings {
            (settings.name, settings.host, settings.is_plain) = (config.server_name, config.authority, is_plain);
        }
        Link { client, path: config.path, authorization: config.authorization }
    }
}

impl Remote {
    /// Returns the body of a successful response. It sets no deadline, and follows no redirect.
    pub(crate) async fn post(&self, json: Bytes) -> Result<Bytes, Failure> {
        let link = self.0.load_full();
        let failed = |reason: String, is_transient: bool| Failure {
            message: format!("{}: {reason}", link.client.authority()),
            is_transient,
        };
        let mut request = Request::post(link.path.as_str())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json, */*")
            .header(header::USER_AGENT, "kube-apiserver")
            .body(json)
            .map_err(|error| failed(error.to_string(), false))?;
        if let Some(authorization) = &link.authorization {
            request.headers_mut().insert(header::AUTHORIZATION, authorization.clone());
        }
        let response = link.client.fetch(request, RESPONSE_MAX).await;
        let response = response.map_err(|error| failed(error.to_string(), false))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let is_transient = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        Err(failed(format!("it responded with {status}"), is_transient))
    }
}
