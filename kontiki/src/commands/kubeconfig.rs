//! `kontiki kubeconfig`: a kubeconfig with a new client certificate.

use anyhow::{Result, anyhow, ensure};
use apiserver::NODE_PREFIX;
use client::{Kubeconfig, kubeconfig::Parts};

use super::admin::Admin;
use crate::{
    cli::KubeconfigArgs,
    join::service::{MASTERS, api_addresses},
    pki::{Leaf, identity, records},
};

/// The text of the file. It has a context for each master that runs.
pub(crate) async fn run(args: KubeconfigArgs) -> Result<String> {
    let leaf = match args.user {
        Some(user) => {
            ensure!((1..=1024).contains(&user.len()), "a user's name has 1 to 1024 bytes");
            ensure!(
                !user.starts_with(NODE_PREFIX),
                "a node gets its certificate by joining: see `kontiki token create`"
            );
            Leaf { common_name: user, organizations: args.group.into_iter().collect(), client: true, ..Leaf::default() }
        }
        None => identity::administrator(),
    };
    let admin = Admin::connect(args.target.dir.as_deref()).await?;
    let pair = admin.issue(&leaf).await?;
    let own = std::net::SocketAddr::new(admin.via.master.address, admin.via.master.ports.api);
    let addresses = api_addresses(&admin.range(records::all(MASTERS)).await?, own)?;
    let masters: Vec<_> =
        addresses.into_iter().map(|address| (address.clone(), format!("https://{address}"))).collect();
    let mut kubeconfig = Kubeconfig::for_cluster(&Parts {
        name: "kontiki",
        authority_pem: admin.keys().cluster_bundle().as_bytes(),
        certificate_pem: pair.cert.as_bytes(),
        key_pem: pair.key.as_bytes(),
        proxy_port: 0,
        credential: ("", &[]),
        masters: &masters,
    });
    // Only a cluster of `kontiki up` has a local proxy.
    kubeconfig.clusters.retain(|cluster| cluster.name != "kontiki");
    kubeconfig.contexts.retain(|context| context.name != "kontiki");
    kubeconfig.users.retain(|user| user.user.exec.is_none());
    kubeconfig.current_context = format!("kontiki-{own}");
    kubeconfig.to_yaml().map_err(|reason| anyhow!(reason))
}
