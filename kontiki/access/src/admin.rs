//! What the commands that manage credentials share: a master's keys from its directory, and the store through that master.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use kontiki_api::revocation::{self, Certificate};
use kontiki_pki::{
    Authority, Leaf, Pair,
    identity::{self, Master},
    join::token::{Role, Token},
    keys::{self, Keys},
    master_key, records,
};
use proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest, kv_client::KvClient};
use store::mvccpb::KeyValue;
use tonic::transport::Channel;

use crate::{api_access::ApiAccess, cluster::Cluster, etcd};

/// A request may have to wait for an election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a transaction is repeated when another changed its rows first.
const RACES_MAX: usize = 32;

/// A master's directory, as read.
#[derive(Clone)]
pub struct MasterDir {
    /// The directory.
    pub dir: PathBuf,
    /// The master's identity.
    pub master: Master,
    /// Its copy of the shared keys.
    pub keys: Keys,
}

impl MasterDir {
    /// `None` if the directory holds no master.
    pub fn load(dir: &Path) -> Result<Option<Self>> {
        let Some(master) = Master::load(dir)? else { return Ok(None) };
        master.require_keys()?;
        Ok(Some(Self { dir: dir.to_owned(), master, keys: Keys::load(&dir.join("pki"))? }))
    }

    /// The readable masters of a cluster of `kontiki up`, newest keys first. Those that a recovery left behind are omitted.
    pub fn all_of(cluster: &Cluster) -> Vec<Self> {
        let load = |name: &str| Self::load(&cluster.host_dir(name).join("server")).ok().flatten();
        let mut all: Vec<Self> = cluster.masters().filter_map(|host| load(&host.name)).collect();
        let replaced: Vec<u64> = all.iter().flat_map(|it| it.master.settings.predecessors.clone()).collect();
        all.retain(|it| !replaced.contains(&it.master.settings.cluster_id));
        all.sort_by_key(|it| std::cmp::Reverse(it.keys.rotation.epoch));
        all
    }

    /// Access to the etcd port with a new certificate, so that no revocation can lock out whoever has the CA's key.
    pub fn etcd_access(&self) -> Result<etcd::Access> {
        let leaf = Leaf { lasting: true, ..identity::etcd_client(self.master.settings.cluster_id, "admin") };
        let identity = Authority::from_pair(self.keys.for_clients().store.clone())?.issue(&leaf)?;
        Ok(etcd::Access { authority: self.keys.store_bundle(), identity })
    }
}

/// A connection to the store of a cluster, with all of its keys.
pub struct Admin {
    /// The master that responds. Its keys are the newest of the cluster.
    pub via: MasterDir,
    /// The cluster of `kontiki up` that it belongs to, if any.
    pub cluster: Option<Cluster>,
    /// The key that wraps the encryption keys of Secrets.
    pub master_key: [u8; 32],
    /// The credentials for the etcd port.
    pub access: etcd::Access,
    /// The row of the shared keys, as it was read.
    pub keys_row: Option<KeyValue>,
    kv: KvClient<Channel>,
}

impl Admin {
    /// Connects with the first of these directories that is a master's or that of a cluster of `kontiki up`.
    pub async fn connect(dirs: &[&Path]) -> Result<Self> {
        for dir in dirs {
            if let Some(master) = MasterDir::load(dir)? {
                return Self::through(master, Cluster::around(dir)).await;
            }
            if let Some(cluster) = Cluster::open(dir)? {
                return Self::of_cluster(&cluster).await;
            }
        }
        let dirs: Vec<_> = dirs.iter().map(|dir| dir.display().to_string()).collect();
        bail!("{} holds no master: run this on one, with its --dir", dirs.join(" or "))
    }

    /// Connects through the first master of a local cluster that responds.
    pub async fn of_cluster(cluster: &Cluster) -> Result<Self> {
        let attempt = |master| Box::pin(Self::through(master, Some(cluster.clone())));
        let attempts: Vec<_> = MasterDir::all_of(cluster).into_iter().map(attempt).collect();
        if attempts.is_empty() {
            bail!("no master's keys can be read in {}: run this as root", cluster.dir.join("hosts").display());
        }
        Ok(futures_util::future::select_ok(attempts).await?.0)
    }

    async fn through(via: MasterDir, cluster: Option<Cluster>) -> Result<Self> {
        let (access, master_key) = (via.etcd_access()?, master_key::read(&via.dir)?);
        let channel = access.stream_channel(&via.master.url(via.master.ports.client))?;
        let kv = KvClient::new(channel).max_decoding_message_size(usize::MAX);
        let mut admin = Self { via, cluster, master_key, access, keys_row: None, kv };
        admin.reload_keys().await?;
        Ok(admin)
    }

    /// Reads the shared keys from the store, and takes them if they are newer.
    pub async fn reload_keys(&mut self) -> Result<()> {
        self.keys_row = self.get(keys::ROW).await?;
        if let Some(row) = &self.keys_row
            && let Some(newer) = self.via.keys.newer(&row.value, &self.master_key)?
        {
            self.via.keys = newer;
        }
        Ok(())
    }

    /// Connects again, with a certificate of the CA that signs now.
    pub async fn reconnect(&mut self) -> Result<()> {
        *self = Self::through(self.via.clone(), self.cluster.clone()).await?;
        Ok(())
    }

    /// The shared keys, as last read.
    pub fn keys(&self) -> &Keys {
        &self.via.keys
    }

    /// The URL of the etcd port.
    pub fn url(&self) -> String {
        self.via.master.url(self.via.master.ports.client)
    }

    async fn call<T>(&self, call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T> {
        let why = match tokio::time::timeout(REQUEST_TIMEOUT, call).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => "no response".to_owned(),
        };
        bail!("the request to the master at {} failed ({why}): is it running, and has it a quorum?", self.url())
    }

    /// The rows in a range of keys.
    pub async fn range(&self, request: RangeRequest) -> Result<Vec<KeyValue>> {
        Ok(self.call(self.kv.clone().range(request)).await?.kvs)
    }

    /// The row with this key, if there is one.
    pub async fn get(&self, key: &str) -> Result<Option<KeyValue>> {
        Ok(self.range(records::one(key)).await?.pop())
    }

    /// Whether the transaction's conditions held.
    pub async fn txn(&self, request: TxnRequest) -> Result<bool> {
        Ok(self.call(self.kv.clone().txn(request)).await?.succeeded)
    }

    /// Applies the changes in one unconditional transaction.
    pub async fn write(&self, changes: Vec<RequestOp>) -> Result<()> {
        self.txn(records::txn(Vec::new(), changes)).await.map(drop)
    }

    /// Whether the certificate is revoked, by its key or by its name.
    pub async fn is_revoked(&self, certificate: &Certificate) -> Result<bool> {
        let [by_key, by_name] = certificate.rows();
        let rows = [self.get(by_key).await?, self.get(by_name).await?];
        let value = |key: &str| rows.iter().flatten().find(|row| row.key == key).map(|row| row.value.clone());
        Ok(certificate.refusal(value).is_some())
    }

    /// A client certificate for the API, valid even if its user's earlier ones were revoked.
    pub async fn issue(&self, leaf: &Leaf) -> Result<Pair> {
        let pair = self.client_authority()?.issue(leaf)?;
        self.exempt(&pair.cert).await?;
        Ok(pair)
    }

    /// Access to the masters' API as an administrator of this name, with a new certificate that no revocation covers.
    pub async fn api_access(&self, user: &str) -> Result<ApiAccess> {
        let pair = self.issue(&Leaf { common_name: user.into(), lasting: true, ..identity::administrator() }).await?;
        let own = (self.via.master.address, self.via.master.ports.api).into();
        let addresses = records::api_addresses(&self.range(records::all(records::MASTERS)).await?, own)?;
        Ok(ApiAccess {
            servers: addresses.iter().map(|address| format!("https://{address}")).collect(),
            authority: self.keys().cluster_bundle(),
            identity: Some(pair),
            token: None,
            plugin: None,
        })
    }

    /// Creates a join token and stores its record.
    pub async fn create_token(&self, role: Role, hours: u32, uses: u32) -> Result<Token> {
        ensure!(hours > 0 && uses > 0, "a token must be valid for at least one hour and one use");
        let (token, put) = Token::create(self.keys(), role, hours, uses)?;
        self.write(vec![put]).await?;
        Ok(token)
    }

    /// Revokes all certificates of a node, which frees its name for a machine with a token. Its Node object stays.
    pub async fn revoke_node(&self, name: &str) -> Result<()> {
        let mut record = revocation::Record::default();
        record.revoked_at = Some(apimachinery::clock::now().as_second());
        self.write(vec![records::put(&format!("{}{name}", revocation::NODES), record.encode())]).await
    }

    pub(crate) fn client_authority(&self) -> Result<Authority> {
        Authority::from_pair(self.keys().for_clients().cluster.clone())
    }

    pub(crate) async fn exempt(&self, pem: &str) -> Result<()> {
        let certificate = kontiki_pki::certificate(pem)?;
        for _ in 0..RACES_MAX {
            let Some(row) = self.get(&revocation::name_row(&certificate.name)).await? else { return Ok(()) };
            if self.txn(records::exempt(&certificate, &row)?).await? {
                return Ok(());
            }
        }
        bail!("many certificates are being issued for this user at once: try again")
    }
}
