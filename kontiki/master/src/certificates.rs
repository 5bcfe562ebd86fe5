//! Renews a master's certificates well before they expire, or at start-up if they have expired. A master holds the CA
//! keys, so it signs them itself.

use std::{collections::BTreeSet, net::IpAddr, path::Path};

use anyhow::{Context as _, Result, ensure};
use apimachinery::clock;
use kontiki_pki::{
    Authorities, Authority, Leaf, Pair, Signed, Validity, authority_ends, identity::Master, keys::Keys,
    ranges::first_service_address, tie_breaker::Grant,
};

/// `kontiki renew-authorities`: new certificates of the CAs, for the keys that they have.
pub fn renew_authorities(dir: &Path) -> Result<String> {
    let pki = dir.join("pki");
    let keys = Keys::load(&pki).context("run this on a master, with its --dir")?;
    ensure!(
        keys.rotation.authorities.is_none(),
        "the CAs are being replaced: run `kontiki rotate ca --retire` instead"
    );
    let renewed = Authorities::from_pairs(keys.authorities)?.renewed()?;
    renewed.save(&pki)?;
    let until = Signed::read(renewed.cluster.cert(), renewed.cluster.cert())?.validity.until;
    Ok(format!(
        "The CA certificates are valid until {}. Copy {pki}/*-ca.crt to the same place on every other master, and \
         restart all masters, one at a time.",
        until.strftime("%Y-%m-%d"),
        pki = pki.display()
    ))
}

/// The master's own certificates: the name of each one's files, the CA that signs it now, and what it says.
fn own(master: &Master, keys: &Keys) -> Result<Vec<(&'static str, Authority, Leaf)>> {
    let address = first_service_address(&master.settings)?;
    let clients = Authorities::from_pairs(keys.for_clients().clone())?;
    let masters = Authorities::from_pairs(keys.for_masters().clone())?;
    let both = master.certificates(&clients, address).into_iter().zip(master.certificates(&masters, address));
    both.map(|((stem, as_client, leaf), (_, as_master, _))| {
        let signer = if matches!(stem, "admin" | "etcd-client") { as_client } else { as_master };
        Ok((stem, Authority::from_pair(signer.pair().clone())?, leaf))
    })
    .collect()
}

/// Signs and writes all of them, for new keys.
pub(crate) fn issue_all(master: &Master, keys: &Keys, pki: &Path) -> Result<()> {
    own(master, keys)?.iter().try_for_each(|(stem, authority, leaf)| authority.issue(leaf)?.save(pki, stem))
}

/// One of them, for a new key.
pub(crate) fn issue(master: &Master, keys: &Keys, stem: &str) -> Result<Pair> {
    let found = own(master, keys)?.into_iter().find(|(name, ..)| *name == stem);
    let (_, authority, leaf) = found.with_context(|| format!("a master has no certificate {stem}"))?;
    authority.issue(&leaf)
}

/// Signs those that are due, damaged or of a former CA, and says when all of them are valid.
pub(crate) fn renew(master: &Master, keys: &Keys, pki: &Path) -> Result<Validity> {
    if let Some(ends) = authority_ends(&keys.authorities.cluster.cert, clock::now()) {
        tracing::warn!("{ends}");
    }
    let mut all = Validity::ALWAYS;
    for (stem, authority, leaf) in own(master, keys)? {
        all = all.and(renew_one(stem, &authority, &leaf, pki)?);
    }
    Ok(all)
}

/// Whether a certificate has exactly the leaf's DNS names and addresses.
fn has_names(pair: &Pair, authority: &Authority, leaf: &Leaf) -> bool {
    let Ok(signed) = Signed::read(&pair.cert, authority.cert()) else { return false };
    // A DNS name that looks like an address is signed as one.
    let all = |names: &[String], addresses: &[IpAddr]| -> BTreeSet<String> {
        names.iter().cloned().chain(addresses.iter().map(IpAddr::to_string)).collect()
    };
    all(&signed.dns_names, &signed.addresses) == all(&leaf.dns_names, &leaf.addresses)
}

fn renew_one(stem: &str, authority: &Authority, leaf: &Leaf, pki: &Path) -> Result<Validity> {
    let present = Pair::load(pki, stem).and_then(|pair| Ok((pair.validity(authority.cert())?, pair)));
    let pair = match present {
        Ok((validity, pair)) if !validity.is_due(clock::now()) && has_names(&pair, authority, leaf) => {
            return Ok(validity);
        }
        Ok((validity, pair)) => {
            if let Some(warning) = validity.clock_warning(clock::now()) {
                tracing::warn!(certificate = stem, "{warning}");
            }
            authority.renew(leaf, &pair)?
        }
        // With a new key: whoever copied the old CA's key has the old one too.
        Err(reason) => {
            tracing::info!(certificate = stem, reason = format!("{reason:#}"), "replacing a certificate");
            authority.issue(leaf)?
        }
    };
    pair.save(pki, stem)?;
    let validity = pair.validity(authority.cert())?;
    tracing::info!(certificate = stem, until = %validity.until, "certificate renewed");
    Ok(validity)
}

/// What this member shows to the others and to clients.
pub(crate) fn store_tls(keys: &Keys, pki: &Path) -> Result<store::Tls> {
    Ok(tls_of(keys.store_bundle(), Pair::load(pki, "store")?))
}

/// The same for a tie-breaker.
pub(crate) fn granted_tls(grant: &Grant, dir: &Path) -> Result<store::Tls> {
    Ok(tls_of(grant.store_authorities.clone(), grant.store_identity(dir)?))
}

fn tls_of(ca_pem: String, Pair { cert, key }: Pair) -> store::Tls {
    store::Tls { ca_pem, cert_pem: cert, key_pem: key, clock: clock::system_time }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use kontiki_pki::keys::Stage;

    #[test]
    fn what_renewed_authorities_signed_before_stays_good() {
        let dir = tempfile::tempdir().unwrap();
        let (pki, master) = (dir.path().join("pki"), Master::sample());
        fs::create_dir(&pki).unwrap();
        let former = Keys::sample(None);
        former.save(&pki).unwrap();
        issue_all(&master, &former, &pki).unwrap();
        let stored = || fs::read_to_string(pki.join("store.crt")).unwrap();
        let first = stored();
        renew_authorities(dir.path()).unwrap();
        let renewed = Keys::load(&pki).unwrap();
        assert_ne!(renewed.store_bundle(), former.store_bundle());
        assert!(!renew(&master, &renewed, &pki).unwrap().is_due(clock::now()));
        assert_eq!(stored(), first);
    }

    #[test]
    fn good_certificates_stay_and_damaged_ones_are_made_anew() {
        let dir = tempfile::tempdir().unwrap();
        let (pki, master, keys) = (dir.path(), Master::sample(), Keys::sample(None));
        issue_all(&master, &keys, pki).unwrap();
        let stored = || fs::read_to_string(pki.join("store.crt")).unwrap();
        let first = stored();
        assert!(!renew(&master, &keys, pki).unwrap().is_due(clock::now()));
        assert_eq!(stored(), first);

        // As a crash between its two files leaves a new pair.
        fs::copy(pki.join("etcd-client.key"), pki.join("store.key")).unwrap();
        fs::remove_file(pki.join("admin.crt")).unwrap();
        assert!(!renew(&master, &keys, pki).unwrap().is_due(clock::now()));
        assert_ne!(stored(), first);
        Pair::load(pki, "store").unwrap().validity(&keys.store_bundle()).unwrap();
        Pair::load(pki, "admin").unwrap().validity(&keys.cluster_bundle()).unwrap();

        // Nothing can be written there.
        fs::remove_dir_all(pki).unwrap();
        assert!(renew(&master, &keys, pki).is_err());
    }

    #[test]
    fn the_api_certificate_follows_the_extra_names() {
        let dir = tempfile::tempdir().unwrap();
        let (pki, mut master, keys) = (dir.path(), Master::sample(), Keys::sample(None));
        let mut signed_with = |names: &[&str]| {
            master.extra_names = names.iter().map(ToString::to_string).collect();
            renew(&master, &keys, pki).unwrap();
            let cert = Pair::load(pki, "apiserver").unwrap().cert;
            let signed = Signed::read(&cert, &keys.cluster_bundle()).unwrap();
            let has_name = signed.dns_names.iter().any(|name| name == "api.example.com");
            (has_name, signed.addresses.contains(&IpAddr::from([10, 9, 9, 9])), cert)
        };
        assert!(matches!(signed_with(&[]), (false, false, _)));
        let extended = signed_with(&["api.example.com", "10.9.9.9"]);
        assert!(extended.0 && extended.1);
        assert_eq!(signed_with(&["10.9.9.9", "api.example.com"]), extended);
        assert!(matches!(signed_with(&["10.9.9.9"]), (false, true, _)));
    }

    #[test]
    fn what_others_verify_moves_to_the_new_cas_last() {
        let all = ["store", "apiserver", "kubelet-client", "admin", "etcd-client"];
        for (stage, moved) in [(Stage::Trust, &all[5..]), (Stage::Reissue, &all[3..]), (Stage::Switch, &all[..])] {
            let (dir, keys) = (tempfile::tempdir().unwrap(), Keys::sample(Some(stage)));
            renew(&Master::sample(), &keys, dir.path()).unwrap();
            let next = keys.rotation.authorities.unwrap().next;
            let next = next.store.cert + &next.cluster.cert;
            let is_new = |stem: &&str| Pair::load(dir.path(), stem).unwrap().validity(&next).is_ok();
            assert_eq!(all.into_iter().filter(is_new).collect::<Vec<_>>(), moved, "{stage:?}");
        }
    }
}
