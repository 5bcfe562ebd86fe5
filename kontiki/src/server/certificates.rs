//! A master signs its own certificates again long before they end: it holds the authorities' keys, so it asks nobody. One that
//! was off for longer than they last does so at its start.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result};
use api::clock;
use apiserver::DirectDialer;
use client::tls::ServerCertificate;
use tokio_util::sync::CancellationToken;

use super::{first_service_address, store_tls};
use crate::{
    join::service::JoinService,
    pki::{Authorities, Authority, Leaf, Pair, Signed, Validity, authority_ends, identity::Master, tls},
};

/// How often the time is compared with their ends.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// When to try again what failed: there are months.
const TRY_AGAIN: Duration = Duration::from_secs(3600);

/// `kontiki renew-authorities`: new certificates of the authorities, for the keys that they have.
pub(crate) fn renew_authorities(dir: &Path) -> Result<String> {
    let pki = dir.join("pki");
    let renewed = Authorities::load(&pki).context("run this on a master, with its --dir")?.renewed()?;
    renewed.save(&pki)?;
    let until = Signed::read(renewed.cluster.cert(), renewed.cluster.cert())?.validity.until;
    Ok(format!(
        "The authorities are good until {}. Copy {pki}/*-ca.crt to the same place on every other master, and start all masters again, \
         one after the other.",
        until.strftime("%Y-%m-%d"),
        pki = pki.display()
    ))
}

/// Signs those that are due, and says how long all of them are good. What cannot be renewed now is shown as it is, and stays due.
pub(super) fn renew(master: &Master, authorities: &Authorities, pki: &Path) -> Validity {
    renew_all(master, authorities, pki).unwrap_or_else(|error| {
        tracing::warn!(error = format!("{error:#}"), "this master's certificates cannot be renewed");
        Validity::NEVER
    })
}

fn renew_all(master: &Master, authorities: &Authorities, pki: &Path) -> Result<Validity> {
    if let Some(ends) = authority_ends(authorities.cluster.cert(), clock::now()) {
        tracing::warn!("{ends}");
    }
    let mut all = Validity::ALWAYS;
    for (stem, authority, leaf) in master.certificates(authorities, first_service_address(&master.settings)?) {
        all = all.and(renew_one(stem, authority, &leaf, pki)?);
    }
    Ok(all)
}

fn renew_one(stem: &str, authority: &Authority, leaf: &Leaf, pki: &Path) -> Result<Validity> {
    let present = Pair::load(pki, stem).and_then(|pair| Ok((pair.validity(authority.cert())?, pair)));
    let pair = match present {
        Ok((validity, _)) if !validity.is_due(clock::now()) => return Ok(validity),
        Ok((_, pair)) => authority.renew(leaf, &pair)?,
        Err(error) => {
            let error = format!("{error:#}");
            tracing::warn!(certificate = stem, error, "a certificate is damaged: it is made anew");
            authority.issue(leaf)?
        }
    };
    pair.save(pki, stem)?;
    let validity = pair.validity(authority.cert())?;
    tracing::info!(certificate = stem, until = %validity.until, "certificate renewed");
    Ok(validity)
}

/// Where a running master shows its certificates.
pub(super) struct Shown {
    pub(super) pki: PathBuf,
    pub(super) master: Master,
    pub(super) service: Arc<JoinService>,
    pub(super) api_server: Arc<ServerCertificate>,
    pub(super) dialer: DirectDialer,
}

impl Shown {
    /// Renews them as long as the master runs; connections go on.
    pub(super) async fn keep(self, mut good: Validity, stop: CancellationToken) -> Result<()> {
        let mut ticks = tokio::time::interval(LOOK_EVERY);
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                _ = ticks.tick() => {}
            }
            if !good.is_due(clock::now()) {
                continue;
            }
            good = renew(&self.master, &self.service.authorities, &self.pki);
            if let Err(error) = self.show() {
                tracing::warn!(error = format!("{error:#}"), "this master's new certificates are not shown yet");
                good = Validity::NEVER;
            }
            if good.is_due(clock::now()) {
                ticks.reset_after(TRY_AGAIN);
            }
        }
    }

    /// From the next connection on.
    fn show(&self) -> Result<()> {
        let authorities = &self.service.authorities;
        self.service.store.replace_certificate(&store_tls(authorities, &self.pki)?)?;
        let api_server = Pair::load(&self.pki, "apiserver")?;
        let chain = tls::chain(authorities.cluster.cert(), &api_server);
        self.api_server.replace(chain.as_bytes(), api_server.key.as_bytes())?;
        self.dialer.set_tls(kubelet_client(authorities.cluster.cert(), &self.pki)?);
        Ok(())
    }
}

/// How a master reaches the agents.
pub(super) fn kubelet_client(authority: &str, pki: &Path) -> Result<Arc<rustls::ClientConfig>> {
    let identity = Pair::load(pki, "kubelet-client")?;
    Ok(client::tls::client_config(authority.as_bytes(), Some((identity.cert.as_bytes(), identity.key.as_bytes())))?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn what_renewed_authorities_signed_before_stays_good() {
        let dir = tempfile::tempdir().unwrap();
        let (pki, master) = (dir.path().join("pki"), Master::sample());
        fs::create_dir(&pki).unwrap();
        let former = Authorities::generate(1).unwrap();
        former.save(&pki).unwrap();
        master.issue(&former, [10, 96, 0, 1].into(), &pki).unwrap();
        let stored = || fs::read_to_string(pki.join("store.crt")).unwrap();
        let first = stored();
        renew_authorities(dir.path()).unwrap();
        let renewed = Authorities::load(&pki).unwrap();
        assert_ne!(renewed.store.cert(), former.store.cert());
        assert!(!renew(&master, &renewed, &pki).is_due(clock::now()));
        assert_eq!(stored(), first);
    }

    #[test]
    fn good_certificates_stay_and_damaged_ones_are_made_anew() {
        let dir = tempfile::tempdir().unwrap();
        let (pki, master) = (dir.path(), Master::sample());
        let authorities = Authorities::generate(1).unwrap();
        master.issue(&authorities, [10, 96, 0, 1].into(), pki).unwrap();
        let stored = || fs::read_to_string(pki.join("store.crt")).unwrap();
        let first = stored();
        assert!(!renew(&master, &authorities, pki).is_due(clock::now()));
        assert_eq!(stored(), first);

        // As a crash between its two files leaves a new pair.
        fs::copy(pki.join("etcd-client.key"), pki.join("store.key")).unwrap();
        fs::remove_file(pki.join("admin.crt")).unwrap();
        assert!(!renew(&master, &authorities, pki).is_due(clock::now()));
        assert_ne!(stored(), first);
        Pair::load(pki, "store").unwrap().validity(authorities.store.cert()).unwrap();
        Pair::load(pki, "admin").unwrap().validity(authorities.cluster.cert()).unwrap();

        // Nothing can be written there: it is tried again.
        fs::remove_dir_all(pki).unwrap();
        assert!(renew(&master, &authorities, pki).is_due(clock::now()));
    }
}
