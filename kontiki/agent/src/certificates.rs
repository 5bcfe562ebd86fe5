//! A node's two certificates, and whom it trusts. The masters sign the certificates again long before they expire, and when the CA is
//! rotated: the present ones are the proof, so no token is needed. The keys stay, and never leave this machine.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::clock;
use client::{Balancer, Masters, tls::ServerCertificate};
use jiff::SignedDuration;
use kontiki_host::files;
use kontiki_pki::{
    Pair, Signed, Validity,
    join::{RENEWAL_PATH, RenewalRequest, RenewalResponse, TRUST_PATH, Trust, TrustRequest},
    pem_blocks,
    tls::ClientVerifier,
};
use parking_lot::Mutex;
use rustls::ClientConfig;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

/// How often a master is asked whom to trust, while that may have changed.
const INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// When to repeat a renewal of expiring certificates that no master signed.
const TRY_AGAIN: Duration = Duration::from_secs(30);
/// Somebody has to look after it when this little is left.
const MONTH: SignedDuration = SignedDuration::from_hours(30 * 24);
const AUTHORITIES: &str = "cluster-ca.crt";
const TRUST: &str = "trust.json";
/// The repair for certificates that no master renews any more.
pub(crate) const JOIN_AGAIN: &str = "get a token from `kontiki token create` on a master, and run \
    `kontiki install agent --join URL --token TOKEN` here, or give those flags to `kontiki agent`";

/// The way to the masters.
pub(crate) struct Link {
    pub(crate) masters: Masters,
    balancer: Arc<Mutex<Balancer>>,
}

impl Link {
    pub(crate) fn start(addresses: Vec<SocketAddr>, with: &Certificates, stop: CancellationToken) -> Result<Self> {
        let masters = Masters::start(addresses, with.client_tls()?, stop);
        Ok(Self { balancer: Arc::new(Mutex::new(Balancer::new(masters.clone()))), masters })
    }

    pub(crate) fn client(&self) -> kube::Client {
        let balancer = self.balancer.clone();
        let send = move |request: http::Request<kube::client::Body>| {
            let balancer = balancer.lock().clone();
            async move {
                let (method, began) = (request.method().clone(), Instant::now());
                let response = balancer.oneshot(request).await;
                node_agent::record_api_request(&method, response.as_ref().ok().map(|it| it.status()), began.elapsed());
                response
            }
        };
        client::kube_client::over(tower::service_fn(send), "kontiki-agent")
    }

    /// New requests go over new connections, so that none is cut when the old certificate's CA is retired.
    fn set_tls(&self, tls: Arc<ClientConfig>) {
        self.masters.set_tls(tls);
        *self.balancer.lock() = Balancer::new(self.masters.clone());
    }
}

/// What the masters say about a node's certificate.
pub(crate) enum Standing {
    Accepted,
    /// With their reason.
    Revoked(String),
    /// None responded.
    Unknown,
}

/// What a node presents, and whom it trusts.
pub(crate) struct Certificates {
    pki: PathBuf,
    pub(crate) trust: Trust,
    /// Presented to the API server.
    pub(crate) client: Pair,
    /// Presented to those who ask for logs.
    serving: Pair,
}

impl Certificates {
    pub(crate) fn load(dir: &Path) -> Result<Self> {
        let pki = dir.join("pki");
        let authorities =
            std::fs::read_to_string(pki.join(AUTHORITIES)).context("the node's pki directory is damaged")?;
        let kept = files::read_json(&pki.join(TRUST)).unwrap_or_else(|error| {
            tracing::warn!(error = format!("{error:#}"), "revocations are unknown until a master responds");
            None
        });
        let (client, serving) = (Pair::load(&pki, "client")?, Pair::load(&pki, "serving")?);
        Ok(Self { pki, trust: Trust { authorities, ..kept.unwrap_or_default() }, client, serving })
    }

    /// For a node that joins again, perhaps another cluster.
    pub(crate) fn forget_trust(pki: &Path) -> Result<()> {
        files::remove_durably(&pki.join(TRUST))
    }

    /// An error where no master would take them.
    pub(crate) fn check(&self) -> Result<()> {
        let valid @ Validity { from, until } = self.validity(&self.trust)?;
        ensure!(!valid.begins_before_1970(), "a master whose clock was not set has dated them {from}");
        ensure!(clock::now() < until, "they expired at {until}, and this machine's clock says {:.0}", clock::now());
        Ok(())
    }

    /// When both are valid.
    fn validity(&self, Trust { authorities, .. }: &Trust) -> Result<Validity> {
        Ok(self.client.validity(authorities)?.and(self.serving.validity(authorities)?))
    }

    /// The key ID of the CA that signed both; empty if no single one did.
    fn issuer(&self) -> String {
        let issuer = |pair: &Pair| Some(Signed::read(&pair.cert, &self.trust.authorities).ok()?.issuer);
        issuer(&self.client).filter(|id| issuer(&self.serving).as_ref() == Some(id)).unwrap_or_default()
    }

    /// The trusted CA that signed the client certificate, PEM; empty if none did.
    pub(crate) fn client_authority(&self) -> String {
        let mut authorities = pem_blocks(&self.trust.authorities).into_iter();
        authorities.find(|authority| Signed::read(&self.client.cert, authority).is_ok()).unwrap_or_default()
    }

    fn client_tls(&self) -> Result<Arc<ClientConfig>> {
        let identity = Some((self.client.cert.as_bytes(), self.client.key.as_bytes()));
        Ok(client::tls::client_config(self.trust.authorities.as_bytes(), identity)?)
    }

    pub(crate) fn server(&self) -> Result<Arc<ServerCertificate>> {
        Ok(Arc::new(ServerCertificate::new(self.serving.cert.as_bytes(), self.serving.key.as_bytes())?))
    }

    /// For the agent's own port.
    pub(crate) fn verifier(&self) -> Result<Arc<ClientVerifier>> {
        let verifier = ClientVerifier::new(&self.trust.authorities)?;
        verifier.set_revocations(self.trust.revocations.clone());
        Ok(verifier)
    }

    pub(crate) async fn standing(&self, masters: Vec<SocketAddr>) -> Result<Standing> {
        let stop = CancellationToken::new();
        let _stop_probing = stop.clone().drop_guard();
        let link = Link::start(masters, self, stop)?;
        let client = link.client();
        let asked = tokio::select! {
            asked = self.ask_trust(&client, self.issuer()) => asked,
            () = crate::outage::begun(&link.masters) => return Ok(Standing::Unknown),
        };
        let Err(error) = asked else { return Ok(Standing::Accepted) };
        Ok(match error.downcast_ref() {
            Some(kube::Error::Api(status)) if status.code == 401 => Standing::Revoked(status.message.clone()),
            // A master has authenticated the node, and has failed afterwards.
            Some(kube::Error::Api(_)) => Standing::Accepted,
            _ => Standing::Unknown,
        })
    }

    /// Follows the masters as long as the agent runs; connections go on.
    pub(crate) async fn keep(mut self, link: Link, server: Arc<ServerCertificate>, verifier: Arc<ClientVerifier>) {
        let (kube, mut renew_after, mut asked) = (link.client(), Instant::now(), None);
        let (mut valid, mut issuer) = (self.validity(&self.trust).unwrap_or(Validity::NEVER), self.issuer());
        node_agent::record_certificate(valid.until, false);
        loop {
            // A refusal is reported by the rest of the agent, which gets it too.
            if link.masters.may_have_news(asked) {
                asked = Some(Instant::now());
                if let Err(error) = self.follow_trust(&kube, &issuer, &link, &verifier).await {
                    tracing::debug!(error = format!("{error:#}"), "no master says whom to trust");
                    asked = None;
                }
            }
            let is_due = valid.is_due(clock::now()) && Instant::now() >= renew_after;
            if is_due || ![&issuer, ""].contains(&self.trust.signer.as_str()) {
                let renewed = async {
                    self.renew(&kube).await?;
                    link.set_tls(self.client_tls()?);
                    server.replace(self.serving.cert.as_bytes(), self.serving.key.as_bytes())?;
                    self.validity(&self.trust)
                };
                let former = issuer.clone();
                let renewed = renewed.await;
                match &renewed {
                    Ok(validity) => {
                        (valid, issuer) = (*validity, self.issuer());
                        tracing::info!(until = %valid.until, "certificates renewed");
                    }
                    Err(error) => warn(valid, error),
                }
                node_agent::record_certificate(valid.until, renewed.is_err());
                if valid.is_due(clock::now()) {
                    renew_after = Instant::now() + TRY_AGAIN;
                }
                // A rotation waits to hear of it.
                if issuer != former {
                    asked = None;
                    continue;
                }
            }
            sleep(INTERVAL).await;
        }
    }

    async fn ask_trust(&self, kube: &kube::Client, issuer: String) -> Result<Option<Trust>> {
        post(kube, TRUST_PATH, &TrustRequest { version: self.trust.version()?, issuer }).await
    }

    async fn follow_trust(
        &mut self,
        kube: &kube::Client,
        issuer: &str,
        link: &Link,
        verifier: &ClientVerifier,
    ) -> Result<()> {
        let Some(mut trust) = self.ask_trust(kube, issuer.to_owned()).await? else { return Ok(()) };
        // A master that is still catching up with a rotation must not undo it here.
        if trust.epoch < self.trust.epoch || self.validity(&trust).is_err() {
            trust = Trust { revocations: trust.revocations, ..self.trust.clone() };
        }
        if trust.version()? == self.trust.version()? {
            return Ok(());
        }
        verifier.set_revocations(trust.revocations.clone());
        if trust.authorities != self.trust.authorities {
            files::write_durably(&self.pki.join(AUTHORITIES), trust.authorities.as_bytes(), 0o644)?;
            self.trust.authorities.clone_from(&trust.authorities);
            verifier.trust(&trust.authorities)?;
            link.set_tls(self.client_tls()?);
            tracing::info!("the trusted CAs have changed");
        }
        files::write_json(&self.pki.join(TRUST), &trust)?;
        self.trust = trust;
        Ok(())
    }

    /// Each file is written whole and fits the key that is there, so that a crash in between costs nothing.
    async fn renew(&mut self, kube: &kube::Client) -> Result<()> {
        let request = RenewalRequest {
            client_request: self.client.signing_request()?,
            serving_request: self.serving.signing_request()?,
            serving_cert: self.serving.cert.clone(),
        };
        let response: RenewalResponse = post(kube, RENEWAL_PATH, &request).await?;
        let client = Pair { cert: response.client_cert, key: self.client.key.clone() };
        let serving = Pair { cert: response.serving_cert, key: self.serving.key.clone() };
        for (pair, stem) in [(&client, "client"), (&serving, "serving")] {
            pair.validity(&self.trust.authorities)
                .context("a master issued a certificate that this node cannot use")?;
            pair.save(&self.pki, stem)?;
        }
        (self.client, self.serving) = (client, serving);
        Ok(())
    }
}

pub(crate) async fn post<T: DeserializeOwned>(kube: &kube::Client, path: &str, body: &impl Serialize) -> Result<T> {
    let request = http::Request::post(path)
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(serde_json::to_vec(body)?)?;
    Ok(timeout(REQUEST_TIMEOUT, kube.request(request)).await??)
}

fn warn(valid: Validity, error: &anyhow::Error) {
    let (until, error) = (valid.until, format!("{error:#}"));
    if let Some(warning) = valid.clock_warning(clock::now()) {
        tracing::warn!(error, "{warning}");
    } else if until <= clock::now() {
        tracing::warn!(%until, error, "this node's certificates have expired: {JOIN_AGAIN}");
    } else if until.duration_since(clock::now()) < MONTH {
        tracing::warn!(%until, error, "this node's certificates expire soon, and no master renews them");
    } else {
        tracing::debug!(%until, error, "could not renew this node's certificates yet");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_pki::{
        Authority, Leaf,
        join::token::{Role, Token},
    };

    #[test]
    fn a_clock_before_the_certificates_is_named() {
        let (from, day) = (clock::now(), SignedDuration::from_hours(24));
        let valid = Validity { from, until: from + day };
        assert!(valid.clock_warning(from - day).unwrap().contains("set the clock"));
        assert_eq!((valid.clock_warning(from), Validity::NEVER.clock_warning(from)), (None, None));
    }

    #[test]
    fn a_token_of_the_old_ca_does_not_name_the_ca_of_a_node_that_has_moved() {
        let (old, new) = (Authority::generate("old").unwrap(), Authority::generate("new").unwrap());
        let leaf = Leaf { common_name: "system:node:w1".into(), client: true, ..Leaf::default() };
        let pair = new.issue(&leaf).unwrap();
        let trust = Trust { authorities: format!("{}{}", old.cert(), new.cert()), ..Trust::default() };
        let certificates = Certificates { pki: PathBuf::new(), trust, client: pair.clone(), serving: pair };
        let names_it = |authority: &Authority| {
            let (token, _) = Token::generate(authority.cert(), Role::Node, 0, 1).unwrap();
            token.pins_one_of(&certificates.client_authority())
        };
        assert!(names_it(&new) && !names_it(&old));
    }
}
