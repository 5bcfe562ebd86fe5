//! Sends a request to one master after another, until one carries it out or refuses it for all.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use anyhow::{Result, bail};
use http::StatusCode;
use kontiki_access::{
    api_access::{ApiAccess, Refusal},
    connection::is_denied,
};

pub(crate) struct AnyMaster {
    addresses: Vec<SocketAddr>,
    /// The index of the one that responded last.
    preferred: AtomicUsize,
}

impl AnyMaster {
    pub(crate) async fn of(access: &ApiAccess) -> Result<Self> {
        Ok(Self { addresses: access.addresses().await?, preferred: AtomicUsize::new(0) })
    }

    pub(crate) async fn ask<T, F: Future<Output = Result<T>>>(&self, ask: impl Fn(SocketAddr) -> F) -> Result<T> {
        let mut failures = Vec::new();
        for (at, address) in
            self.addresses.iter().enumerate().cycle().skip(self.preferred.load(Relaxed)).take(self.addresses.len())
        {
            let error = match ask(*address).await {
                Ok(done) => {
                    self.preferred.store(at, Relaxed);
                    return Ok(done);
                }
                Err(error) if is_denied(&error) => return Err(error),
                Err(error) => error,
            };
            if error.downcast_ref::<Refusal>().is_some_and(|refusal| refusal.code == StatusCode::CONFLICT) {
                return Err(error);
            }
            failures.push(format!("{address}: {error:#}"));
        }
        bail!("no master can do this now: {}", failures.join("; "))
    }
}
