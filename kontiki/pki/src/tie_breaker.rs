//! The certificates of a tie-breaker, which cannot sign its own (format 35, docs/decisions/0178).
//!
//! It sends a signing request when it joins. The masters keep that in its [`Grant`], a row of the store, and sign it again whenever
//! that is due. The tie-breaker copies each newer grant to its disk.
//!
//! ```text
//! pki/store.key    its only private key, which never leaves the machine
//! pki/grant.json   the newest grant that it has seen
//! ```

use std::{fs, net::IpAddr, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use kontiki_host::files::{self, Format, PathContext as _};
use serde::{Deserialize, Serialize};
use store::{View, mvccpb::KeyValue};

use crate::{
    certificates::{Authority, Leaf, Pair, Signed, request_for, signing_request},
    identity::Settings,
    keys::Keys,
    master_key,
};

/// The group of a tie-breaker in the API. It may download the binaries of an upgrade, and no role is bound to it.
pub const GROUP: &str = "kontiki:tie-breakers";
const ROWS: &str = "/kontiki/credentials/tie-breakers/";
const KEY: &str = "store.key";
const GRANT: &str = "grant.json";

/// The member that a grant is for.
pub struct Holder<'a> {
    /// The settings of its cluster.
    pub settings: &'a Settings,
    /// Its ID in the Raft group.
    pub member_id: u64,
    /// Its name.
    pub name: &'a str,
    /// The address of its etcd port.
    pub address: IpAddr,
}

/// A tie-breaker's certificates, and the CAs that it trusts. All are PEM, and none is secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    format: Format,
    /// Rises with each grant for one member. A replica that replays its log shows earlier ones again.
    pub generation: u64,
    /// The epoch of the shared keys that have signed.
    pub epoch: u64,
    /// The signing request for the tie-breaker's key.
    pub request: String,
    /// The store CAs.
    pub store_authorities: String,
    /// The cluster CAs.
    pub cluster_authorities: String,
    /// The one of them that has signed the API servers' certificates, which a join token must name.
    pub api_authority: String,
    store_cert: String,
    api_cert: String,
}

/// The signing request for the key of the tie-breaker in `dir`. It creates the key unless there is one.
pub fn request(dir: &Path) -> Result<String> {
    let pki = dir.join("pki");
    let leftover = [master_key::path(dir), pki.join("store-ca.key")].into_iter().find(|path| path.exists());
    if let Some(path) = leftover {
        bail!("{} is a key of a cluster, which a tie-breaker must not have: use an empty --dir", path.display());
    }
    if let Ok(request) = read_key(dir).and_then(|key| request_for(&key)) {
        return Ok(request);
    }

    let (request, key) = signing_request()?;
    files::private_folder(&pki)?;
    files::write_durably(&pki.join(KEY), key.as_bytes(), 0o600)?;
    Ok(request)
}

fn read_key(dir: &Path) -> Result<String> {
    let path = dir.join("pki").join(KEY);
    fs::read_to_string(&path).cannot("read", &path)
}

impl Grant {
    /// The key of a member's row.
    pub fn row(member_id: u64) -> String {
        format!("{ROWS}{member_id:016x}")
    }

    /// A member's grant in a replica of the store, with its row.
    pub fn stored(view: &View, member_id: u64) -> Result<Option<(Self, KeyValue)>> {
        let key = Self::row(member_id);
        let Some(row) = view.get(key.as_bytes()) else { return Ok(None) };
        let grant = serde_json::from_slice(&row.value).with_context(|| format!("cannot read {key} in the store"))?;
        Ok(Some((grant, row)))
    }

    /// Signs a request with the CAs that sign at this stage of a rotation.
    pub fn issue(keys: &Keys, holder: &Holder<'_>, request: &str, previous: Option<&Self>) -> Result<Self> {
        // A master with a wrong clock must not take away any time in which the previous certificates were valid.
        let former = previous.and_then(|grant| Signed::read(&grant.store_cert, &grant.store_authorities).ok());
        let former = former.map(|signed| signed.validity);

        let member = Leaf { former, ..holder.settings.member_leaf(holder.member_id, holder.name, holder.address) };
        let user = Leaf {
            common_name: format!("kontiki:tie-breaker:{}", holder.name),
            organizations: vec![GROUP.to_owned()],
            client: true,
            former,
            ..Leaf::default()
        };
        Ok(Self {
            format: Format,
            generation: previous.map_or(1, |grant| grant.generation + 1),
            epoch: keys.rotation.epoch,
            request: request.to_owned(),
            store_authorities: keys.store_bundle(),
            cluster_authorities: keys.cluster_bundle(),
            api_authority: keys.for_masters().cluster.cert.clone(),
            store_cert: Authority::from_pair(keys.for_masters().store.clone())?.sign_request(&member, request)?,
            api_cert: Authority::from_pair(keys.for_clients().cluster.clone())?.sign_request(&user, request)?,
        })
    }

    /// Whether a master with these keys should sign again. One that has not followed the last step of a rotation should not.
    pub fn is_due(&self, keys: &Keys, address: IpAddr, now: Timestamp) -> bool {
        if self.epoch != keys.rotation.epoch {
            return self.epoch < keys.rotation.epoch;
        }
        let is_current = |signed: Signed| signed.addresses.contains(&address) && !signed.validity.is_due(now);
        self.store_authorities != keys.store_bundle()
            || !Signed::read(&self.store_cert, &self.store_authorities).is_ok_and(is_current)
    }

    /// Reads it from a tie-breaker's directory.
    pub fn load(dir: &Path) -> Result<Self> {
        let path = dir.join("pki").join(GRANT);
        files::read_json(&path)?.with_context(|| format!("{} is missing", path.display()))
    }

    /// Writes it there, unless it is for another key.
    pub fn save(&self, dir: &Path) -> Result<()> {
        ensure!(
            self.store_identity(dir)?.validity(&self.store_authorities).is_ok(),
            "the certificate from the masters is not for this tie-breaker's key"
        );
        files::write_json(&dir.join("pki").join(GRANT), self)
    }

    /// What the tie-breaker in `dir` presents on the store's ports.
    pub fn store_identity(&self, dir: &Path) -> Result<Pair> {
        Ok(Pair { cert: self.store_cert.clone(), key: read_key(dir)? })
    }

    /// What it presents to the API.
    pub fn api_identity(&self, dir: &Path) -> Result<Pair> {
        Ok(Pair { cert: self.api_cert.clone(), key: read_key(dir)? })
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;
    use crate::{identity::Master, keys::Stage};

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 3));

    fn issue(keys: &Keys, dir: &Path) -> Grant {
        let holder = Holder { settings: &Master::sample().settings, member_id: 3, name: "t", address: ADDRESS };
        Grant::issue(keys, &holder, &request(dir).unwrap(), None).unwrap()
    }

    #[test]
    fn a_grant_holds_no_private_key_and_fits_only_its_own() {
        let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let grant = issue(&Keys::sample(Some(Stage::Trust)), dir.path());
        assert!(!serde_json::to_string(&grant).unwrap().contains("PRIVATE"));

        request(dir.path()).expect("a repeated join keeps the key");
        grant.save(dir.path()).unwrap();
        assert_eq!(Grant::load(dir.path()).unwrap(), grant);

        request(other.path()).unwrap();
        assert!(grant.save(other.path()).is_err());
    }

    #[test]
    fn a_directory_with_a_clusters_keys_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(master_key::path(dir.path()), [0; 32]).unwrap();
        assert!(request(dir.path()).unwrap_err().to_string().contains("empty --dir"));
    }

    #[test]
    fn a_grant_is_due_with_age_a_new_address_and_a_later_epoch() {
        let dir = tempfile::tempdir().unwrap();
        let mut keys = Keys::sample(Some(Stage::Trust));
        let grant = issue(&keys, dir.path());
        let now = apimachinery::clock::now();

        assert!(!grant.is_due(&keys, ADDRESS, now));
        assert!(grant.is_due(&keys, ADDRESS, now + SignedDuration::from_hours(250 * 24)));
        assert!(grant.is_due(&keys, [10, 0, 0, 9].into(), now));
        assert!(!grant.is_due(&Keys::sample(None), ADDRESS, now), "that master is behind");
        keys.rotation.epoch += 1;
        assert!(grant.is_due(&keys, ADDRESS, now));
    }

    #[test]
    fn the_members_certificate_moves_to_the_new_ca_with_those_of_the_masters() {
        for (stage, has_moved) in [(Stage::Trust, false), (Stage::Reissue, false), (Stage::Switch, true)] {
            let dir = tempfile::tempdir().unwrap();
            let keys = Keys::sample(Some(stage));
            let grant = issue(&keys, dir.path());

            let next = keys.rotation.authorities.unwrap().next.store.cert;
            assert!(grant.store_authorities.contains(&next));
            assert_eq!(Signed::read(&grant.store_cert, &next).is_ok(), has_moved, "{stage:?}");
        }
    }

    #[test]
    fn format_35_is_read() {
        let dir = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../testing/fixtures/format-35"));
        assert!(Master::load(dir).unwrap().unwrap().tie_breaker);

        let grant = Grant::load(dir).unwrap();
        assert_eq!((grant.generation, grant.epoch, grant.store_cert.as_str()), (2, 7, "STORE CERTIFICATE"));
    }
}
