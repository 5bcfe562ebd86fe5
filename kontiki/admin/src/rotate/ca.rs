//! Replaces the three CAs, in the stages of [`Stage`].
//!
//! Masters keep presenting certificates of the old CAs until `--retire`, so nobody who has only those is cut off before then.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use apimachinery::view::{
    View as _,
    core::v1::{ConfigMap, Pod},
    metadata,
};
use kontiki_pki::{
    Authorities,
    keys::{CaRotation, Stage},
    random,
    records::{self, MOVED_NODES, NODE_OBJECTS, TOKENS},
};
use tokio::time::{Instant, sleep};

use super::{Admin, Api, PAUSE, TIMEOUT, USER, advance, describe, ensure_unused, full_name, projections, settle};
use crate::{local_credentials, rotate::RetireArgs};

const OLD: &str = "the old CAs";
const ROOT_CA: &str = "kube-root-ca.crt";
/// How long running nodes get to move: they ask every two seconds.
const NODE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

pub(super) async fn rotate(admin: &mut Admin, args: RetireArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let mut has_retired = false;
    loop {
        let down = settle(admin).await?.down;
        admin.reconnect().await?;
        if let Some(cluster) = &admin.cluster {
            local_credentials::refresh(cluster)?;
            local_credentials::replace_revoked(admin).await?;
        }
        let Some(mut rotation) = admin.keys().rotation.authorities.clone() else {
            if has_retired {
                say("The old CAs are retired, and so are all join tokens. Back up pki/ again.");
                return Ok(());
            } else if args.retire {
                say("No rotation of the CAs is in progress, so there is nothing to retire.");
                return Ok(());
            }
            let next = Authorities::generate(random::random_id()?)?.pairs();
            store(admin, CaRotation { next, stage: Stage::Trust, published_at: 0 }).await?;
            continue;
        };
        match rotation.stage {
            Stage::Trust => {
                until_published(admin, &rotation).await?;
                (rotation.stage, rotation.published_at) = (Stage::Reissue, apimachinery::clock::now().as_second());
                store(admin, rotation).await?;
            }
            Stage::Reissue if !args.retire => {
                say("The new CAs are trusted beside the old ones, and sign the certificates of users and nodes.");
                say(&describe(OLD, &dependents(admin, &rotation).await?));
                say("Next: replace copies of kubeconfigs (`kontiki kubeconfig`), then `kontiki rotate ca --retire`");
                return Ok(());
            }
            Stage::Reissue => {
                ensure_unused(OLD, &dependents(admin, &rotation).await?, args.force)?;
                store(admin, CaRotation { stage: Stage::Switch, ..rotation }).await?;
            }
            Stage::Switch => {
                ensure_unused(OLD, &down.iter().map(|name| is_down(name)).collect::<Vec<_>>(), args.force)?;
                // A join token names the old CA, and whoever had its key could have made one.
                let obsolete = [TOKENS, MOVED_NODES].map(|prefix| records::delete(records::all(prefix)));
                advance(admin, obsolete.into(), |keys| {
                    keys.authorities = rotation.next;
                    keys.rotation.authorities = None;
                })
                .await?;
                has_retired = true;
            }
        }
    }
}

async fn store(admin: &mut Admin, rotation: CaRotation) -> Result<()> {
    advance(admin, Vec::new(), |keys| keys.rotation.authorities = Some(rotation)).await
}

fn is_down(master: &str) -> String {
    format!("master {master} is down: start it, or remove it")
}

fn has_next(map: ConfigMap<'_>, rotation: &CaRotation) -> bool {
    map.data().get("ca.crt").is_some_and(|bundle| bundle.contains(&rotation.next.cluster.cert))
}

/// Waits until pods that start get both CAs.
async fn until_published(admin: &Admin, rotation: &CaRotation) -> Result<()> {
    let (api, deadline) = (Api::connect(admin).await?, Instant::now() + TIMEOUT);
    loop {
        let ending = api.list("/api/v1/namespaces?fieldSelector=status.phase%3DTerminating").await?;
        let is_ending = |map: ConfigMap<'_>| ending.iter().any(|it| metadata(it).name() == map.metadata().namespace());
        let maps = api.list(&format!("/api/v1/configmaps?fieldSelector=metadata.name%3D{ROOT_CA}")).await?;
        // A tenant can make the one in its namespace immutable. Its pods are named as dependents then.
        let is_late =
            |&map: &ConfigMap<'_>| !has_next(map, rotation) && !is_ending(map) && map.immutable() != Some(true);
        let Some(late) = maps.iter().map(ConfigMap::of).find(is_late) else { return Ok(()) };
        if Instant::now() > deadline {
            bail!("ConfigMap {} has not got the new CA yet: repeat this command", full_name(late));
        }
        sleep(PAUSE).await;
    }
}

/// Who would be cut off with the old CAs, once those that move by themselves have had the time.
async fn dependents(admin: &Admin, rotation: &CaRotation) -> Result<Vec<String>> {
    let deadline = Instant::now() + NODE_TIMEOUT;
    let mut found = loop {
        let (masters, mut found) = (settle(admin).await?, unmoved_nodes(admin, rotation).await?);
        let users: BTreeSet<_> = masters.followed.iter().flat_map(|master| &master.old_clients).collect();
        let connected = |user| format!("user {user:?} is connected with an old certificate: give it a new kubeconfig");
        found.extend(users.into_iter().filter(|user| *user != USER).map(connected));
        if found.is_empty() || Instant::now() > deadline {
            found.extend(masters.down.iter().map(|name| is_down(name)));
            break found;
        }
        sleep(PAUSE).await;
    };
    let api = Api::connect(admin).await?;
    let mut maps = api.list(&format!("/api/v1/configmaps?fieldSelector=metadata.name%3D{ROOT_CA}")).await?;
    maps.retain(|map| !has_next(ConfigMap::of(map), rotation));
    for pod in api.running_pods().await?.iter().map(Pod::of).filter(|pod| mounts_root_ca(*pod)) {
        if let Some(map) = maps.iter().find(|map| metadata(*map).namespace() == pod.metadata().namespace()) {
            found.push(format!("pod {} has only the old CA: delete ConfigMap {}", full_name(pod), full_name(map)));
        } else if started_before(pod, rotation.published_at) {
            found.push(format!("pod {} may have read only the old CA: replace it", full_name(pod)));
        }
    }
    Ok(found)
}

async fn unmoved_nodes(admin: &Admin, rotation: &CaRotation) -> Result<Vec<String>> {
    let next = kontiki_pki::certificate(&rotation.next.cluster.cert)?.key;
    let moved = admin.range(records::all(MOVED_NODES)).await?;
    let moved: BTreeSet<_> =
        moved.iter().filter(|row| row.value == next).map(|row| records::name_of(row, MOVED_NODES)).collect();
    let nodes =
        admin.range(proto::etcdserverpb::RangeRequest { keys_only: true, ..records::all(NODE_OBJECTS) }).await?;
    let unmoved = nodes.iter().map(|row| records::name_of(row, NODE_OBJECTS)).filter(|name| !moved.contains(name));
    let advice = "start its agent, or delete the Node";
    Ok(unmoved.map(|name| format!("node {} has old certificates: {advice}", name.escape_debug())).collect())
}

fn mounts_root_ca(pod: Pod<'_>) -> bool {
    projections(pod).any(|source| source.config_map().name() == ROOT_CA)
        || pod.spec().volumes().iter().any(|volume| volume.config_map().name() == ROOT_CA)
}

/// Most programs read the CA once, at their start.
fn started_before(pod: Pod<'_>, time: i64) -> bool {
    let statuses = pod.status().container_statuses().iter().chain(pod.status().init_container_statuses());
    statuses.filter_map(|it| it.state().running().started_at().as_time()).any(|started| started.as_second() <= time)
}
