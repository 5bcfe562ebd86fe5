//! What a started cluster leaves for its user: the kubeconfig, the variables for etcdctl, and what to try next.

use std::time::Duration;

use anyhow::{Context as _, Result};
use client::{Kubeconfig, kubeconfig::Parts};

use super::cluster::Cluster;
use crate::{
    etcd, files,
    pki::{
        Authorities, Leaf,
        identity::{self, Master},
    },
};

/// Writes `kubeconfig`, `etcdctl.env` and the etcd client's files, with certificates signed by the first master's authorities.
/// They last as long as those: nothing runs that could renew them, and whoever called `sudo` may have others signed anyway.
pub(super) fn write(cluster: &Cluster) -> Result<()> {
    let first = cluster.host_dir(&cluster.hosts[0].name).join("server");
    let master = Master::load(&first)?.context("the first master is not there")?;
    let authorities = Authorities::load(&first.join("pki"))?;
    let lasting = |leaf: Leaf| Leaf { lasting: true, ..leaf };
    let admin = authorities.cluster.issue(&lasting(identity::administrator()))?;
    let etcd_client = lasting(identity::etcd_client(master.settings.cluster_id, "admin"));
    let masters: Vec<(String, String)> =
        cluster.masters().map(|host| (host.name.clone(), format!("https://{}:6443", host.address))).collect();
    let program = std::env::current_exe()?.to_string_lossy().into_owned();
    let arguments = ["credential".to_owned(), format!("--dir={}", cluster.dir.display())];
    let kubeconfig = Kubeconfig::for_cluster(&Parts {
        name: "kontiki",
        authority_pem: authorities.cluster.cert().as_bytes(),
        certificate_pem: admin.cert.as_bytes(),
        key_pem: admin.key.as_bytes(),
        proxy_port: cluster.proxy_port,
        credential: (&program, &arguments),
        masters: &masters,
    });
    kubeconfig.write(&cluster.dir.join("kubeconfig"))?;
    let folder = cluster.dir.join("etcd");
    let authority = authorities.store.cert().to_owned();
    etcd::Access { authority, identity: authorities.store.issue(&etcd_client)? }.save(&folder)?;
    let endpoints: Vec<String> = cluster.masters().map(|host| format!("https://{}:2379", host.address)).collect();
    let variables = format!(
        "export ETCDCTL_API=3\nexport ETCDCTL_ENDPOINTS={}\nexport ETCDCTL_CACERT={1}/ca.crt\n\
         export ETCDCTL_CERT={1}/client.crt\nexport ETCDCTL_KEY={1}/client.key\n",
        endpoints.join(","),
        folder.display(),
    );
    files::write_durably(&cluster.dir.join("etcdctl.env"), variables.as_bytes(), 0o600)
}

/// Writes them anew where their certificates end before long: an earlier version made them so.
pub(super) fn renew(cluster: &Cluster) -> Result<()> {
    let access = etcd::Access::load(&cluster.dir.join("etcd"));
    let validity = access.and_then(|access| access.identity.validity(&access.authority));
    if validity.is_ok_and(|validity| validity.is_due(api::clock::now())) {
        write(cluster)?;
        hand_over(cluster)?;
    }
    Ok(())
}

/// Gives the files that are for the user to whoever called `sudo`: kubectl and etcdctl need no root. The hosts' folders stay
/// root's own.
pub(super) fn hand_over(cluster: &Cluster) -> Result<()> {
    let id = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    let (Some(user), Some(group)) = (id("SUDO_UID"), id("SUDO_GID")) else { return Ok(()) };
    let mut paths = vec![cluster.dir.clone()];
    for folder in [cluster.dir.clone(), cluster.dir.join("etcd")] {
        let entries = std::fs::read_dir(&folder)?.collect::<std::io::Result<Vec<_>>>()?;
        paths.extend(entries.into_iter().map(|entry| entry.path()).filter(|path| !path.ends_with("hosts")));
    }
    for path in paths {
        let done = std::os::unix::fs::lchown(&path, Some(user), Some(group));
        done.with_context(|| format!("cannot give {} to its user", path.display()))?;
    }
    Ok(())
}

/// How long it took, where the kubeconfig is, and three next commands.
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
        "Ready in {:.1} s. Next:\n\n  export KUBECONFIG={}\n{next}\n",
        took.as_secs_f64(),
        std::path::absolute(&kubeconfig).unwrap_or(kubeconfig).display()
    )
}
