//! The user's credentials in a local cluster's directory: the kubeconfig, and the certificate and environment for etcdctl.

pub mod contexts;

use std::path::PathBuf;

use anyhow::Result;
use apimachinery::view::{List, View as _};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use client::{Kubeconfig, kubeconfig::Parts};
use kontiki_access::{
    admin::{Admin, MasterDir},
    cluster::{Cluster, hand_over},
    etcd,
};
use kontiki_host::files;
use kontiki_pki::{Authority, Leaf, Pair, identity, keys::Keys};
use serde_json::Value;

/// The first name of the kubeconfig's clusters, contexts and users.
const NAME: &str = "kontiki";

apimachinery::view! {
    /// What a renewal changes in a kubeconfig.
    struct Config, ConfigMut {
        "clusters" clusters: List<'a, Entry<'a>>,
        "users" users: List<'a, Entry<'a>>,
    }

    struct Entry, EntryMut {
        "name" name: &'a str,
        "cluster" cluster: Server<'a>,
    }

    struct Server, ServerMut {
        "certificate-authority-data" certificate_authority_data: &'a str,
    }
}

/// It lasts as long as its CA: nothing runs that could renew it, and whoever called `sudo` may have others signed anyway.
fn administrator() -> Leaf {
    Leaf { lasting: true, ..identity::administrator() }
}

/// Writes `kubeconfig`, `etcdctl.env` and the etcd client's files where they are missing or out of date: after a rotation of the CAs,
/// after a recovery, or before they expire. Needs no running master.
pub fn refresh(cluster: &Cluster) -> Result<()> {
    let Some(master) = MasterDir::all_of(cluster).into_iter().next() else { return Ok(()) };
    let signers = master.keys.for_clients();
    let is_current =
        |pair: &Pair, signer: &Pair| pair.validity(&signer.cert).is_ok_and(|it| !it.is_due(apimachinery::clock::now()));
    let admin = match read_admin(cluster).filter(|pair| is_current(pair, &signers.cluster)) {
        Some(pair) => pair,
        None => Authority::from_pair(signers.cluster.clone())?.issue(&administrator())?.for_kubeconfig()?,
    };
    write_kubeconfig(cluster, &master.keys, &admin)?;

    let uris = identity::etcd_client(master.master.settings.cluster_id, "admin").uris;
    let present = etcd::Access::load(&cluster.dir.join("etcd")).ok().filter(|access| {
        let signed = kontiki_pki::Signed::read(&access.identity.cert, &signers.store.cert);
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
pub async fn replace_revoked(admin: &Admin) -> Result<Vec<PathBuf>> {
    let (Some(cluster), mut replaced) = (&admin.cluster, Vec::new()) else { return Ok(Vec::new()) };
    if let Some(pair) = read_admin(cluster)
        && admin.is_revoked(&kontiki_pki::certificate(&pair.cert)?).await?
    {
        write_kubeconfig(cluster, admin.keys(), &admin.issue(&administrator()).await?.for_kubeconfig()?)?;
        replaced.push(cluster.dir.join("kubeconfig"));
    }
    if let Ok(access) = etcd::Access::load(&cluster.dir.join("etcd"))
        && let [by_key, _] = kontiki_pki::certificate(&access.identity.cert)?.rows()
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
    let named = contexts::named(&wanted, cluster);
    wanted.clusters.extend(named.clusters);
    wanted.users.extend(named.users);
    wanted.contexts.extend(named.contexts);

    let path = cluster.dir.join("kubeconfig");
    let present =
        std::fs::read_to_string(&path).ok().and_then(|text| apimachinery::codec::yaml::file::read::<Value>(&text).ok());
    match present.filter(|present| Config::of(present).clusters().as_json().is_some_and(Value::is_array)) {
        None => wanted.write(&path)?,
        Some(present) => {
            let renewed = renew(present.clone(), &wanted)?;
            if renewed == present {
                return Ok(());
            }
            files::write_durably(&path, serde_saphyr::to_string(&renewed)?.as_bytes(), 0o600)?;
        }
    }
    hand_over(cluster)
}

/// The file is not read as a [`Kubeconfig`], because that would drop the fields that Kontiki does not write itself.
fn renew(mut file: Value, wanted: &Kubeconfig) -> Result<Value> {
    let mut config = Config::edit(&mut file);
    for own in &wanted.clusters {
        if let Some(mut entry) = config.clusters().iter_mut().find(|entry| entry.view().name() == own.name)
            && entry.view().cluster().as_json().is_some_and(Value::is_object)
        {
            entry.cluster().certificate_authority_data().set_json(own.cluster.certificate_authority_data.clone());
        }
    }
    for own in wanted.users.iter().filter(|own| own.user.exec.is_none()) {
        if let Some(mut entry) = config.users().iter_mut().find(|entry| entry.view().name() == own.name) {
            entry.set_json(serde_json::to_value(own)?);
        }
    }
    Ok(file)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_keeps_every_field_that_the_user_has_added() {
        let written = |pem: &[u8]| {
            let (authority_pem, certificate_pem, key_pem, credential) = (pem, pem, pem, ("kontiki", &[][..]));
            let parts =
                Parts { name: NAME, authority_pem, certificate_pem, key_pem, proxy_port: 1, credential, masters: &[] };
            Kubeconfig::for_cluster(&parts)
        };
        let edited = |pem: &[u8]| {
            let mut file = serde_json::to_value(written(pem)).unwrap();
            let other = serde_json::json!({"name": "work", "cluster": {"certificate-authority": "ca.crt"}});
            file["clusters"].as_array_mut().unwrap().push(other);
            file["clusters"][0]["cluster"]["disable-compression"] = true.into();
            file
        };
        assert_eq!(renew(edited(b"old"), &written(b"new")).unwrap(), edited(b"new"));
    }
}
