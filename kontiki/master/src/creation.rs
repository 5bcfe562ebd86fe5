//! Initialises a master's directory, by creating or joining a cluster.

use std::{net::IpAddr, path::Path};

use anyhow::{Result, bail, ensure};
use controllers::load_balancer::Pool;
use kontiki_access::leaving;
use kontiki_host::{files, machine, networks};
use kontiki_pki::{
    Authorities,
    identity::{self, Master, Settings},
    join::{
        self, Credentials, FOLLOWS_ROTATIONS, MASTER_PATH, MasterRequest, MasterResponse, SharedKeys, preview,
        token::{self, Role, Token},
    },
    keys::Keys,
    overlaps::{Ranges, free_range},
    random, ranges, tie_breaker,
};
use store::command::FEATURE_LEVEL;

use crate::{
    args::{self, MasterArgs, ServerArgs},
    certificates::issue_all,
    own_settings,
};

/// The address ranges for a new cluster.
pub struct RangeChoice {
    /// What the cluster gets.
    pub ranges: Ranges,
    /// For the user: why a default was not taken, and what was instead.
    pub notice: Option<String>,
}

/// Takes the flags' ranges, and free ones for the flags that are not given. Fails if one overlaps this machine's networks.
pub async fn choose_ranges(args: &ServerArgs) -> Result<RangeChoice> {
    let networks = networks::read().await?;
    let preferred = Ranges {
        pods: args.cluster_cidr.as_deref().unwrap_or(args::CLUSTER_CIDR).to_owned(),
        services: args.service_cidr.as_deref().unwrap_or(args::SERVICE_CIDR).to_owned(),
    };
    let pods = args.cluster_cidr.clone().unwrap_or_else(|| free_range(&preferred.pods, &preferred.services, &networks));
    let services = args.service_cidr.clone().unwrap_or_else(|| free_range(&preferred.services, &pods, &networks));
    let ranges = Ranges { pods, services };
    ranges.check_new(&networks)?;
    check_pool(&Pool::union(&args.load_balancer_pool), &[&ranges.services, &ranges.pods])?;

    let causes: Vec<String> = preferred.overlaps(&networks).iter().map(ToString::to_string).collect();
    let notice = (ranges != preferred && !causes.is_empty()).then(|| {
        let Ranges { pods, services } = &ranges;
        format!("{}, so a new cluster gets {pods} for pods and {services} for Services", causes.join(", and "))
    });
    Ok(RangeChoice { ranges, notice })
}

/// Refuses a pool that shares addresses with these lists of Service and pod ranges.
pub fn check_pool(pool: &Pool, ranges: &[&str]) -> Result<()> {
    let fix = "choose free addresses in the nodes' subnet";
    match ranges.iter().flat_map(|list| list.split(',')).find(|range| pool.overlaps(range)) {
        Some(range) => bail!("--load-balancer-pool overlaps {range}, which is for Services or pods: {fix}"),
        None => Ok(()),
    }
}

/// A new cluster, of this master alone.
pub(crate) async fn create(args: &ServerArgs) -> Result<Master> {
    ensure_empty(&args.dir)?;
    let RangeChoice { ranges, notice } = choose_ranges(args).await?;
    if let Some(notice) = notice {
        tracing::warn!("{notice}");
    }

    let settings = Settings {
        cluster_id: random::random_id()?,
        service_cidr: ranges.services,
        cluster_cidr: ranges.pods,
        cluster_domain: args.cluster_domain.clone(),
        predecessors: Vec::new(),
    };
    let master = describe(&args.master, settings, random::random_id()?, true)?;
    check_settings(&master.settings, master.address)?;
    let authorities = Authorities::generate(master.settings.cluster_id)?;
    let keys = Keys::new(authorities.pairs(), identity::service_account_key()?);
    save(&args.dir, &master, &keys, &identity::master_key()?)?;
    tracing::info!(name = master.name, cluster = format!("{:016x}", master.settings.cluster_id), "cluster created");
    Ok(master)
}

/// Nothing but a second range can be changed later.
fn check_settings(settings: &Settings, address: IpAddr) -> Result<()> {
    ranges::check(settings, address)?;
    let problems = apimachinery::names::dns1123_subdomain(&settings.cluster_domain);
    ensure!(problems.is_empty(), "--cluster-domain {:?}: {}", settings.cluster_domain, problems.join("; "));
    Ok(())
}

/// Refuses flags that ask an existing master for something that was fixed when it was created.
pub fn check_unchanged(args: &ServerArgs, master: &Master) -> Result<()> {
    let given = &args.master;
    let default = MasterArgs::default();
    let settings = &master.settings;
    let text = |given: &str, default: &str| (given != default).then(|| given.to_owned());
    let port = |given: u16, default: u16| (given != default).then(|| given.to_string());
    let range = |given: &Option<String>, default: &str, stored: &str| {
        text(given.as_deref()?, default)
            .filter(|given| !ranges::agrees(given, stored) && !ranges::extends(given, stored))
    };
    for (flag, asked, stored) in [
        ("name", given.name.clone(), master.name.clone()),
        ("api-port", port(given.api_port, default.api_port), master.ports.api.to_string()),
        ("client-port", port(given.client_port, default.client_port), master.ports.client.to_string()),
        ("peer-port", port(given.peer_port, default.peer_port), master.ports.peer.to_string()),
        (
            "service-cidr",
            range(&args.service_cidr, args::SERVICE_CIDR, &settings.service_cidr),
            settings.service_cidr.clone(),
        ),
        (
            "cluster-cidr",
            range(&args.cluster_cidr, args::CLUSTER_CIDR, &settings.cluster_cidr),
            settings.cluster_cidr.clone(),
        ),
        ("cluster-domain", text(&args.cluster_domain, args::CLUSTER_DOMAIN), settings.cluster_domain.clone()),
    ] {
        ensure!(
            asked.is_none_or(|asked| asked == stored),
            "{} holds a master with --{flag} {stored}, which cannot change: leave the flag out, or use an empty --dir",
            args.dir.display()
        );
    }
    extended(args, master).map(drop)
}

/// The settings with the second ranges that the flags add, if they add any.
fn extended(args: &ServerArgs, master: &Master) -> Result<Option<Settings>> {
    let mut settings = master.settings.clone();
    for (given, stored) in
        [(&args.service_cidr, &mut settings.service_cidr), (&args.cluster_cidr, &mut settings.cluster_cidr)]
    {
        if let Some(given) = given.as_ref().filter(|given| ranges::extends(given, stored)) {
            stored.clone_from(given);
        }
    }
    if settings == master.settings {
        return Ok(None);
    }
    ranges::check(&settings, master.address)?;
    Ok(Some(settings))
}

/// The master, made dual-stack for good if the flags add second ranges.
pub(crate) async fn with_second_ranges(args: &ServerArgs, mut master: Master) -> Result<Master> {
    if let Some(settings) = extended(args, &master)? {
        // The first ranges are in use already, whatever they overlap.
        let mut networks = networks::read().await?;
        networks.retain(|network| network.range.is_ipv4() != master.address.is_ipv4());
        Ranges::of(&settings).check_new(&networks)?;

        master.settings = settings;
        master.save(&args.dir)?;
        tracing::info!("this master is dual-stack now; a Node that exists keeps its one pod CIDR until it is deleted");
    }
    Ok(master)
}

/// A further master of an existing cluster.
pub(crate) async fn join(args: &ServerArgs, url: &str) -> Result<Master> {
    ensure_empty(&args.dir)?;
    let token = token::from_flag(args.token.as_deref().unwrap_or_default())?;
    let unknown = Settings::default();
    let mut master = describe(&args.master, unknown, random::random_id()?, false)?;
    master.tie_breaker = args.tie_breaker;
    preview::check(url, &token, Role::Master, Some(master.address), &[]).await?;
    let shared = own_settings::of_cluster(args, url, &token).await?;
    let admission = ask_admission(&args.dir, &master, url, &token, None).await?;
    own_settings::inherit(args, shared)?;
    accept(&args.dir, master, admission)
}

/// Asks to be admitted. It changes nothing here, except that a new tie-breaker gets its key.
pub(crate) async fn ask_admission(
    dir: &Path,
    master: &Master,
    url: &str,
    token: &Token,
    replaces: Option<u64>,
) -> Result<MasterResponse> {
    let request = MasterRequest {
        token: token.to_string(),
        name: master.name.clone(),
        member_id: master.member_id,
        peer_url: master.url(master.ports.peer),
        client_url: master.url(master.ports.client),
        replaces,
        feature_level: FEATURE_LEVEL,
        tie_breaker: master.tie_breaker.then(|| tie_breaker::request(dir)).transpose()?,
    };
    let path = format!("{MASTER_PATH}?{FOLLOWS_ROTATIONS}");
    join::client::post(url, &path, token, &request).await
}

/// Writes down what the answer makes of this master.
pub(crate) fn accept(dir: &Path, mut master: Master, admission: MasterResponse) -> Result<Master> {
    master.settings = admission.settings;
    master.introduced = admission.members;
    match admission.credentials {
        Credentials::Keys(shared) => {
            let SharedKeys { authorities, service_account_key, master_key, rotation } = *shared;
            save(dir, &master, &Keys { rotation, authorities, service_account_key }, &master_key)?;
        }
        Credentials::Certificates { grant } => {
            grant.save(dir)?;
            leaving::forget(dir)?;
            master.save(dir)?;
        }
    }
    tracing::info!(name = master.name, member = format!("{:016x}", master.member_id), "joined");
    Ok(master)
}

/// The master, at the address of this start: others are told, and its certificates name it.
pub(crate) fn at_address(args: &ServerArgs, mut master: Master, address: IpAddr) -> Result<Master> {
    if address == master.address {
        return Ok(master);
    }
    tracing::info!(former = %master.address, now = %address, "this master's address has changed");
    master.address = address;
    // Members know each other by their IDs, so a tie-breaker can wait for the leader to sign its new address.
    if !master.tie_breaker {
        let pki = args.dir.join("pki");
        issue_all(&master, &Keys::open(&pki)?, &pki)?;
    }
    master.save(&args.dir)?;
    Ok(master)
}

/// A master as the flags and this machine say.
pub fn describe(args: &MasterArgs, settings: Settings, member_id: u64, first: bool) -> Result<Master> {
    let name = machine::name(args.name.as_deref())?;
    let address = args.advertise_address.map_or_else(machine::address, Ok)?;
    Ok(Master::new(settings, member_id, name, address, args.ports(), first))
}

/// Writes everything a master is; its identity comes last.
pub fn save(dir: &Path, master: &Master, keys: &Keys, master_key: &[u8; 32]) -> Result<()> {
    let pki = dir.join("pki");
    files::private_folder(dir)?;
    files::private_folder(&pki)?;
    keys.save(&pki)?;
    issue_all(master, keys, &pki)?;
    files::write_durably(&dir.join("master.key"), master_key, 0o600)?;
    leaving::forget(dir)?;
    master.save(dir)
}

/// Refuses a directory that holds a master, or a part of one.
pub fn ensure_empty(dir: &Path) -> Result<()> {
    let in_use = dir.join("data").exists() || dir.join("master.json").exists();
    ensure!(!in_use, "{} is in use: name an empty directory with --dir", dir.display());
    Ok(())
}
