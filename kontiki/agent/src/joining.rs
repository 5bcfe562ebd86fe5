//! When and how a node uses its token. Its keys never leave this machine.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use kontiki_access::admin::{Admin, MasterDir};
use kontiki_host::{files, machine};
use kontiki_pki::{
    Pair,
    identity::{Master, Node},
    join::{
        self, NODE_PATH, NodeRequest, NodeResponse,
        client::Refused,
        preview,
        token::{self, Role, Token},
    },
};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    args::AgentArgs,
    certificates::{Certificates, JOIN_AGAIN, Standing},
};

/// How long a node that may still be fine tries a token for another CA than the one that signed its certificate.
const UNKNOWN_CA_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the master on this machine may take to start, and the pause between two attempts.
const LOCAL_MASTER_TIMEOUT: Duration = Duration::from_secs(60);
const LOCAL_MASTER_PAUSE: Duration = Duration::from_millis(200);
const STANDING_PAUSE: Duration = Duration::from_secs(2);
/// A node starts its pods without the masters, so it must not wait long for one.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(2);
const STEMS: [&str; 2] = ["client", "serving"];

/// Where a node can join.
enum Via {
    /// The master of `--join`, with `--token`.
    Url(String),
    /// The master on this machine, whose keys can create a token.
    Local(Box<MasterDir>),
}

impl Via {
    /// The master of `--server-dir` counts unless the token or the node belongs to another cluster.
    fn of(args: &AgentArgs) -> Result<Option<Self>> {
        let local = args.server_dir.as_deref().map(MasterDir::load).transpose()?.flatten().filter(|local| {
            let bundle = local.keys.cluster_bundle();
            let token = args.token.as_deref().and_then(|token| token::from_flag(token).ok());
            let is_stranger = |pair: Pair| kontiki_pki::Signed::read(&pair.cert, &bundle).is_err();
            token.is_none_or(|token| token.pins_one_of(&bundle))
                && !Pair::load(&args.dir.join("pki"), "client").is_ok_and(is_stranger)
        });
        Ok(local.map(|local| Self::Local(Box::new(local))).or_else(|| args.join.clone().map(Self::Url)))
    }

    fn master(&self) -> Option<&Master> {
        match self {
            Self::Url(_) => None,
            Self::Local(local) => Some(&local.master),
        }
    }

    /// A restored master succeeds the master of its name, whose Node is in the backup and whose node's keys are not.
    async fn inherit(&self, name: &str) -> Result<()> {
        let Self::Local(local) = self else { return Ok(()) };
        let master = &local.master;
        if master.first && !master.settings.predecessors.is_empty() && master.name == name {
            Admin::connect(&[&local.dir]).await?.revoke_node(name).await?;
        }
        Ok(())
    }

    async fn url_and_token(&self, args: &AgentArgs) -> Result<(String, Token)> {
        let local = match self {
            Self::Url(url) => return Ok((url.clone(), token(args)?)),
            Self::Local(local) => local,
        };
        let deadline = Instant::now() + LOCAL_MASTER_TIMEOUT;
        loop {
            let create = async {
                let admin = Admin::connect(&[&local.dir]).await?;
                admin.create_token(Role::Node, 1, 1).await
            };
            match create.await {
                Ok(token) => return Ok((local.master.url(local.master.ports.api), token)),
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => sleep(LOCAL_MASTER_PAUSE).await,
            }
        }
    }
}

/// The node that the directory holds, or that this machine becomes now. A token is used only where the certificates will not do, so
/// the flags can stay in a service file.
pub async fn own_node(args: &AgentArgs) -> Result<Node> {
    let via = Via::of(args)?;
    let former = Node::load(&args.dir)?.map(|node| moved(args, via.as_ref(), node)).transpose()?;
    let load_valid =
        || Certificates::load(&args.dir).and_then(|certificates| certificates.check().map(|()| certificates));
    match (former, load_valid(), &via) {
        (Some(node), Ok(certificates), Some(via)) => join_if_refused(args, via, node, &certificates).await,
        (Some(node), Ok(_), None) => Ok(node),
        (former, _, Some(via)) => {
            let joined = join(args, via, former.as_ref(), Keys::Present).await;
            // They may only have seemed expired, by a clock that has been set since.
            joined.or_else(|error| former.filter(|_| load_valid().is_ok()).ok_or(error))
        }
        (Some(node), Err(error), None) => {
            let error = format!("{error:#}");
            tracing::warn!(error, "this node's certificates are not valid: {JOIN_AGAIN}");
            Ok(node)
        }
        (None, _, None) => bail!(
            "{} holds no node: join a cluster with --join https://<master>:6443 --token <token>, or that of a master on this \
             machine with --server-dir",
            args.dir.display()
        ),
    }
}

/// Fails if the node's certificates have expired, or if a master refuses them.
pub async fn check_certificates(args: &AgentArgs, node: &Node) -> Result<()> {
    let certificates = Certificates::load(&args.dir)?;
    if let Err(error) = certificates.check() {
        bail!("this node's certificates are not valid ({error:#}): {JOIN_AGAIN}");
    }
    match certificates.standing(masters(args, node)?).await? {
        Standing::Revoked(why) => bail!("the cluster refuses this node's certificate: {why}"),
        Standing::Accepted | Standing::Unknown => Ok(()),
    }
}

/// The masters of `--master`, or else those that the node knows.
pub fn masters(args: &AgentArgs, node: &Node) -> Result<Vec<SocketAddr>> {
    if args.masters.is_empty() { crate::known_masters::all(&args.dir, node) } else { Ok(args.masters.clone()) }
}

/// The address that the flags or the local master prescribe.
fn given_address(args: &AgentArgs, via: Option<&Via>) -> Result<Option<IpAddr>> {
    let is_valid = match args.node_address.as_slice() {
        [first, second] => first.is_ipv4() != second.is_ipv4(),
        others => others.len() < 2,
    };
    anyhow::ensure!(is_valid, "--node-address: give one address, or one IPv4 and one IPv6 address");
    let given = args.node_address.first().copied().or_else(|| Some(via?.master()?.address));
    let flag = if args.node_address.is_empty() { "the master's --advertise-address" } else { "--node-address" };
    given.map(|address| machine::check_local(address, flag).map(|()| address)).transpose()
}

/// The node at its present address: the given one, or else a new one if this machine no longer has the stored one.
fn moved(args: &AgentArgs, via: Option<&Via>, mut node: Node) -> Result<Node> {
    let before = (node.address, node.masters.len());
    let local = via.and_then(Via::master).map(|master| SocketAddr::new(master.address, master.ports.api));
    if let Some(local) = local.map(|local| local.to_string()).filter(|local| !node.masters.contains(local)) {
        node.masters.push(local);
    }
    node.address = match (given_address(args, via)?, machine::check_local(node.address, "--node-address")) {
        (Some(address), _) => address,
        (None, Ok(())) => node.address,
        (None, Err(gone)) => {
            let mut masters = args.masters.iter().copied().chain(node.master_addresses()?);
            masters.find_map(|master| machine::address_toward(master).ok()).ok_or(gone)?
        }
    };
    if node.address != before.0 {
        tracing::info!(former = %before.0, now = %node.address, "this node's address has changed");
    }
    if (node.address, node.masters.len()) != before {
        node.save(&args.dir)?;
    }
    Ok(node)
}

async fn join_if_refused(args: &AgentArgs, via: &Via, node: Node, certificates: &Certificates) -> Result<Node> {
    let names_other_ca = || token(args).is_ok_and(|token| !token.pins_one_of(&certificates.client_authority()));
    match certificates.standing(masters(args, &node)?).await? {
        Standing::Revoked(why) => {
            tracing::warn!(why, "joining again with the token");
            join(args, via, Some(&node), Keys::New).await.context("this node's certificate is revoked")
        }
        // The CA may have been replaced while this node was off, or a restore may have undone a rotation.
        Standing::Unknown if names_other_ca() => {
            let joined = timeout(UNKNOWN_CA_TIMEOUT, join(args, via, Some(&node), Keys::Present)).await;
            Ok(joined.map_err(anyhow::Error::from).flatten().unwrap_or_else(|error| {
                tracing::warn!(error = format!("{error:#}"), "the token was not accepted: keeping the certificates");
                node
            }))
        }
        Standing::Unknown => with_master_of_join(args, node).await,
        Standing::Accepted => Ok(node),
    }
}

/// For a node that reaches none of the masters that it knows: adds the one that responds at `--join`, if one does.
async fn with_master_of_join(args: &AgentArgs, mut node: Node) -> Result<Node> {
    let Some((url, token)) = args.join.as_deref().zip(token(args).ok()) else { return Ok(node) };
    if let Ok(Ok(address)) = timeout(LOCATE_TIMEOUT, join::client::locate(url, &token)).await
        && !node.masters.contains(&address.to_string())
    {
        node.masters.push(address.to_string());
        node.save(&args.dir)?;
    }
    Ok(node)
}

/// For a node that could join again, but may have started while no master could say whether it has to. Returns if the first master
/// that responds refuses its certificate.
pub(crate) async fn refused_at_first_contact(args: &AgentArgs, node: &Node) {
    let standing = async || Certificates::load(&args.dir)?.standing(crate::known_masters::all(&args.dir, node)?).await;
    while Via::of(args).is_ok_and(|via| via.is_some()) {
        match standing().await {
            Ok(Standing::Revoked(_)) => return,
            Ok(Standing::Unknown) => sleep(STANDING_PAUSE).await,
            Ok(Standing::Accepted) | Err(_) => break,
        }
    }
    std::future::pending().await
}

fn token(args: &AgentArgs) -> Result<Token> {
    token::from_flag(args.token.as_deref().unwrap_or_default())
}

/// Which keys a node joins with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    /// Those that it has, if any: they prove that it is the node that it was.
    Present,
    /// New ones, so that the revoked certificates stay revoked.
    New,
}

/// Asks until it is admitted or refused.
async fn join(args: &AgentArgs, via: &Via, former: Option<&Node>, keys: Keys) -> Result<Node> {
    let known_name = former.map(|node| node.name.as_str()).or(via.master().map(|master| master.name.as_str()));
    let name = machine::name(args.name.as_deref().or(known_name))?;
    let address = given_address(args, Some(via))?.or(former.map(|node| node.address));
    let address = address.map_or_else(machine::address, Ok)?;
    let (url, token) = via.url_and_token(args).await?;
    if former.is_none() {
        via.inherit(&name).await?;
        // A master on this machine has been checked.
        if via.master().is_none() {
            preview::check(&url, &token, Role::Node, Some(address), &args.masters).await?;
        }
    }
    let pki = args.dir.join("pki");
    let created: Vec<&Path> = [pki.as_path(), &args.dir].into_iter().filter(|dir| !dir.exists()).collect();
    files::private_folder(&pki)?;
    let [client_key, serving_key] = STEMS.map(|stem| joining_key(&pki, stem, keys));
    let (client_key, serving_key) = (client_key?, serving_key?);
    let request = NodeRequest {
        token: token.to_string(),
        name: name.clone(),
        address,
        client_request: kontiki_pki::request_for(&client_key)?,
        serving_request: kontiki_pki::request_for(&serving_key)?,
        former_cert: Pair::load(&pki, "client").ok().filter(|pair| pair.key == client_key).map(|pair| pair.cert),
    };
    let response = join::client::post::<NodeResponse>(&url, NODE_PATH, &token, &request).await;
    // A first attempt that is refused leaves nothing behind.
    if !created.is_empty() && response.as_ref().is_err_and(|error| error.is::<Refused>()) {
        remove_joining_keys(&pki)?;
        created.iter().try_for_each(fs::remove_dir)?;
    }
    let response = response?;
    Certificates::forget_trust(&pki)?;
    // It may be of another cluster.
    node_agent::remove_checkpoint(&args.state_dir()).context("cannot remove the node's checkpoint")?;
    files::write_durably(&pki.join("cluster-ca.crt"), response.cluster_authority.as_bytes(), 0o644)?;
    // The client certificate comes last: once it is accepted, a restart does not join again.
    Pair { cert: response.serving_cert, key: serving_key }.save(&pki, "serving")?;
    Pair { cert: response.client_cert, key: client_key }.save(&pki, "client")?;
    let node = Node::new(name, address, response.cluster_domain, response.masters);
    if former.is_none() && via.master().is_some() {
        crate::reservation::make_default(args)?;
    }
    // A directory with this file is a complete node.
    node.save(&args.dir)?;
    remove_joining_keys(&pki)?;
    tracing::info!(name = node.name, %address, "joined");
    Ok(node)
}

fn remove_joining_keys(pki: &Path) -> Result<()> {
    STEMS.iter().try_for_each(|stem| files::remove_durably(&pki.join(format!("{stem}.joining.key"))))
}

/// The key to ask with, PEM. It is on disk before any master sees it, so that an interrupted join is repeated with the same one.
fn joining_key(pki: &Path, stem: &str, keys: Keys) -> Result<String> {
    let read = |path: &Path| fs::read_to_string(path).ok().filter(|key| kontiki_pki::request_for(key).is_ok());
    let path = pki.join(format!("{stem}.joining.key"));
    let (begun, present) = (read(&path), read(&pki.join(format!("{stem}.key"))));
    let known = match keys {
        Keys::Present => begun.or(present),
        Keys::New => begun.filter(|key| Some(key) != present.as_ref()),
    };
    let key = match known {
        Some(key) => key,
        None => kontiki_pki::signing_request()?.1,
    };
    files::write_durably(&path, key.as_bytes(), 0o600)?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_join_has_the_same_key_and_a_revoked_key_is_not_used_again() {
        let dir = tempfile::tempdir().unwrap();
        let key = |keys| joining_key(dir.path(), "client", keys).unwrap();
        let first = key(Keys::Present);
        assert_eq!(key(Keys::Present), first);
        fs::write(dir.path().join("client.key"), &first).unwrap();
        let second = key(Keys::New);
        assert_ne!(second, first);
        assert_eq!(key(Keys::New), second);
    }
}
