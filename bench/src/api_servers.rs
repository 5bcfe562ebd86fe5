//! Starts the ceiling API server, and waits for an API server to become ready.

use std::{
    path::Path,
    process::Child,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::Method;
use kontiki_pki::{Authority, Leaf};

use super::api::Endpoint;

/// How long a server may take until it answers.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two looks at one that starts.
const LOOK: Duration = Duration::from_millis(2);

/// Returns once the server says that it is ready.
pub(super) async fn ready(endpoint: &Endpoint) -> Result<()> {
    let start = Instant::now();
    loop {
        let asked = async { endpoint.connect().await?.ask(Method::GET, "/readyz", Bytes::new()).await };
        match asked.await {
            Ok(_) => return Ok(()),
            Err(error) if start.elapsed() > START_TIMEOUT => return Err(error).context("not ready in time"),
            Err(_) => tokio::time::sleep(LOOK).await,
        }
    }
}

/// A server that answers without work, in a process of its own; dropping it ends it.
pub struct Ceiling {
    process: Child,
    endpoint: Endpoint,
}

impl Ceiling {
    /// Starts this very program as the ceiling, with certificates in `folder`.
    ///
    /// # Errors
    /// When it does not serve.
    pub async fn start(folder: &Path) -> Result<Self> {
        let authority = Authority::generate("bench")?;
        let leaf = |server| Leaf {
            common_name: "bench".into(),
            dns_names: vec!["kubernetes".into()],
            server,
            client: !server,
            ..Leaf::default()
        };
        std::fs::write(folder.join("ca.crt"), authority.cert())?;
        authority.issue(&leaf(true))?.save(folder, "server")?;
        let client = authority.issue(&leaf(false))?;
        let identity = Some((client.cert.as_bytes(), client.key.as_bytes()));
        let tls = Arc::clone(&client::tls::client_config(authority.cert().as_bytes(), identity)?).into();
        let port = testing::free_address().port();
        let process = crate::this_benchmark()?.args(["--ceiling", &port.to_string(), "--pki"]).arg(folder).spawn()?;
        let ceiling = Self { process, endpoint: Endpoint { address: ([127, 0, 0, 1], port).into(), tls } };
        ready(&ceiling.endpoint).await?;
        Ok(ceiling)
    }

    /// Where it listens.
    pub fn endpoints(&self) -> &[Endpoint] {
        std::slice::from_ref(&self.endpoint)
    }

    /// Its process.
    pub fn pids(&self) -> Vec<i32> {
        i32::try_from(self.process.id()).into_iter().collect()
    }
}

impl Drop for Ceiling {
    fn drop(&mut self) {
        // It may have ended by itself; then there is nothing to end.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
