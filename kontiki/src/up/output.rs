//! The outputs of `kontiki up`: the kubeconfig, the environment for etcdctl, and suggested next steps.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use client::{Kubeconfig, kubeconfig::Parts};

use super::cluster::Cluster;
use crate::{
    commands::admin::{Admin, MasterDir},
    etcd, files,
    pki::{self, Authority, Leaf, Pair, identity, keys::Keys},
};

/// The first name of the kubeconfig's clusters, contexts and users.
const NAME: &str = "kontiki";

/// It lasts as long as its CA: nothing runs that could renew it, and whoever called `sudo` may have others signed anyway.
fn administrator() -> Leaf {
    Leaf { lasting: true, ..identity::administrator() }
}

/// Writes `kubeconfig`, `etcdctl.env` and the etcd client's files where they are missing or out of date: after a rotation of the CAs,
/// after a recovery, or before they expire. Needs no running master.
pub(crate) fn refresh(cluster: &Cluster) -> Result<()> {
    let Some(master) = MasterDir::all_of(cluster).into_iter().next() else { return Ok(()) };
    let signers = master.keys.for_clients();
    let is_current =
        |pair: &Pair, signer: &Pair| pair.validity(&signer.cert).is_ok_and(|it| !it.is_due(api::clock::now()));
    let admin = match read_admin(cluster).filter(|pair| is_current(pair, &signers.cluster)) {
        Some(pair) => pair,
        None => Authority::from_pair(signers.cluster.clone())?.issue(&administrator())?,
    };
    write_kubeconfig(cluster, &master.keys, &admin)?;

    let uris = identity::etcd_client(master.master.settings.cluster_id, "admin").uris;
    let present = etcd::Access::load(&cluster.dir.join("etcd")).ok().filter(|access| {
        let signed = pki::Signed::read(&access.identity.cert, &signers.store.cert);
        is_current(&access.identity, &signers.store) && signed.is_ok_and(|signed| signed.uris == uris)
    });
    let authority = master.keys.store_bundle();
    match present {
        Some(access) if access.authority == authority && cluster.dir.join("etcdctl.env").exists() => Ok(()),
        Some(access) => write_etcd(cluster, &etcd::Access { authority, ..access }),
        None => write_etcd(cluster, &master.etcd_access()?),
    }
}

/// In a cluster of `kontiki up`, replaces those of these certificates that are revoked, and returns where.
pub(crate) async fn replace_revoked(admin: &Admin) -> Result<Vec<PathBuf>> {
    let (Some(cluster), mut replaced) = (&admin.cluster, Vec::new()) else { return Ok(Vec::new()) };
    if let Some(pair) = read_admin(cluster)
        && admin.is_revoked(&pki::certificate(&pair.cert)?).await?
    {
        write_kubeconfig(cluster, admin.keys(), &admin.issue(&administrator()).await?)?;
        replaced.push(cluster.dir.join("kubeconfig"));
    }
    if let Ok(access) = etcd::Access::load(&cluster.dir.join("etcd"))
        && let [by_key, _] = pki::certificate(&access.identity.cert)?.rows()
        && admin.get(by_key).await?.is_some()
    {
        write_etcd(cluster, &admin.via.etcd_access()?)?;
        replaced.push(cluster.dir.join("etcd"));
    }
    Ok(replaced)
}

fn read_admin(cluster: &Cluster) -> Option<Pair> {
    let kubeconfig = Kubeconfig::read(&cluster.dir.join("kubeconfig")).ok()?;
    let user = &kubeconfig.users.iter().find(|user| user.name == format!("{NAME}-admin-certificate"))?.user;
    let text = |data: &Option<String>| String::from_utf8(STANDARD.decode(data.as_ref()?).ok()?).ok();
    Some(Pair { cert: text(&user.client_certificate_data)?, key: text(&user.client_key_data)? })
}

/// Of a file that is there, only the CAs and the administrator's certificate change: its user may have added contexts.
fn write_kubeconfig(cluster: &Cluster, keys: &Keys, admin: &Pair) -> Result<()> {
    let masters: Vec<(String, String)> =
        cluster.masters().map(|host| (host.name.clone(), format!("https://{}:6443", host.address))).collect();
    let program = std::env::current_exe()?.to_string_lossy().into_owned();
    let arguments = ["credential".to_owned(), format!("--dir={}", cluster.dir.display())];
    let mut wanted = Kubeconfig::for_cluster(&Parts {
        name: NAME,
        authority_pem: keys.cluster_bundle().as_bytes(),
        certificate_pem: admin.cert.as_bytes(),
        key_pem: admin.key.as_bytes(),
        proxy_port: cluster.proxy_port,
        credential: (&program, &arguments),
        masters: &masters,
    });
    let path = cluster.dir.join("kubeconfig");
    if let Ok(present) = Kubeconfig::read(&path) {
        let own = std::mem::replace(&mut wanted, present.clone());
        for entry in &mut wanted.clusters {
            if let Some(own) = own.clusters.iter().find(|own| own.name == entry.name) {
                entry.cluster.certificate_authority_data.clone_from(&own.cluster.certificate_authority_data);
            }
        }
        for entry in &mut wanted.users {
            if let Some(own) = own.users.iter().find(|own| own.name == entry.name && own.user.exec.is_none()) {
                entry.clone_from(own);
            }
        }
        if wanted == present {
            return Ok(());
        }
    }
    wanted.write(&path)?;
    hand_over(cluster)
}

fn write_etcd(cluster: &Cluster, access: &etcd::Access) -> Result<()> {
    let folder = cluster.dir.join("etcd");
    access.save(&folder)?;
    let endpoints: Vec<String> = cluster.masters().map(|host| format!("https://{}:2379", host.address)).collect();
    let variables = format!(
        "export ETCDCTL_API=3\nexport ETCDCTL_ENDPOINTS={}\nexport ETCDCTL_CACERT={1}/ca.crt\n\
         export ETCDCTL_CERT={1}/client.crt\nexport ETCDCTL_KEY={1}/client.key\n",
        endpoints.join(","),
        folder.display(),
    );
    files::write_durably(&cluster.dir.join("etcdctl.env"), variables.as_bytes(), 0o600)?;
    hand_over(cluster)
}

/// Gives the files that are for the user to whoever called `sudo`: kubectl and etcdctl need no root. The hosts'
/// directories stay root's own.
pub(super) fn hand_over(cluster: &Cluster) -> Result<()> {
    let id = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    let (Some(user), Some(group)) = (id("SUDO_UID"), id("SUDO_GID")) else { return Ok(()) };
    let mut paths = vec![cluster.dir.clone()];
    for folder in [cluster.dir.clone(), cluster.dir.join("etcd")].into_iter().filter(|dir| dir.exists()) {
        let entries = std::fs::read_dir(&folder)?.collect::<std::io::Result<Vec<_>>>()?;
        paths.extend(entries.into_iter().map(|entry| entry.path()).filter(|path| !path.ends_with("hosts")));
    }
    for path in paths {
        let done = std::os::unix::fs::lchown(&path, Some(user), Some(group));
        done.with_context(|| format!("cannot change the owner of {} to the user", path.display()))?;
    }
    Ok(())
}

/// Copies the logs of a cluster that is about to be removed to a new directory beside its own, if it has any.
pub(super) fn keep_logs(cluster: &Cluster) -> Result<Option<std::path::PathBuf>> {
    let logs = cluster.hosts.iter().flat_map(|host| {
        let dir = cluster.host_dir(&host.name);
        ["server", "agent"].map(|role| (dir.join(format!("{role}.log")), format!("{}-{role}.log", host.name)))
    });
    let logs: Vec<_> = logs.filter(|(log, _)| log.exists()).collect();
    if logs.is_empty() {
        return Ok(None);
    }
    let dir = cluster.dir.with_added_extension(format!("logs-{}", api::clock::now().strftime("%Y%m%d-%H%M%S")));
    let created = std::os::unix::fs::DirBuilderExt::mode(&mut std::fs::DirBuilder::new(), 0o700).create(&dir);
    created.with_context(|| format!("cannot create {}", dir.display()))?;
    let id = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    let give_to_user = |path: &std::path::Path| std::os::unix::fs::lchown(path, id("SUDO_UID"), id("SUDO_GID"));
    for (log, name) in logs {
        std::fs::copy(log, dir.join(&name))?;
        give_to_user(&dir.join(name))?;
    }
    give_to_user(&dir)?;
    Ok(Some(dir))
}

/// How long it took, where the kubeconfig is, and the next commands.
pub(super) fn greeting(cluster: &Cluster, took: Duration) -> String {
    let kubeconfig = cluster.dir.join("kubeconfig");
    let shown = std::env::current_dir().ok().and_then(|here| Some(kubeconfig.strip_prefix(here).ok()?.to_owned()));
    let kubeconfig = shown.unwrap_or(kubeconfig);
    let next = if cluster.workers().next().is_some() {
        "  kubectl create deployment web --image=kontiki.io/demo:1 --replicas=4\n  kubectl get pods -o wide"
    } else {
        "  kubectl create configmap greeting --from-literal=hello=world\n  kubectl get configmaps"
    };
    format!(
        "Ready in {:.1} s. Next:\n\n  export KUBECONFIG={}\n{next}\n  {} ui\n",
        took.as_secs_f64(),
        std::path::absolute(&kubeconfig).unwrap_or(kubeconfig).display(),
        own_command().display()
    )
}

/// How the user's shell finds this program: by its name if it is installed, or else by its path.
fn own_command() -> PathBuf {
    let program = std::env::current_exe().unwrap_or_else(|_| NAME.into());
    let is_this = |dir: PathBuf| dir.join(NAME).canonicalize().is_ok_and(|found| found == program);
    if std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(is_this) {
        return NAME.into();
    }
    let relative = std::env::current_dir().ok().and_then(|here| Some(program.strip_prefix(here).ok()?.to_owned()));
    relative.filter(|path| path.components().count() > 1).unwrap_or(program)
}
