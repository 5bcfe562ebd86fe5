//! `nfs`, `glusterfs` and `cephfs`, mounted by the host's own clients.
//!
//! Everything that may wait for a server runs in a helper process that can be killed, or on a thread that can be left behind.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{
    CephFSPersistentVolumeSource, Endpoints, GlusterfsPersistentVolumeSource, NFSVolumeSource, Pod,
};
use kube::Api;
use node_agent_host::mount_point;

use super::program::Program;
use super::{check_characters, id_by_name, on_thread, read_secret, short_hash, unmet};
use crate::config::Config;
use crate::volumes::VolumeError;
use crate::volumes::plugin::{Call, Plugin, Published, Staged, Statistics, VolumeSpec};

const MOUNT: Program = Program { name: "mount", package: "mount" };
const MOUNT_NFS: Program = Program { name: "mount.nfs", package: "nfs-common (or nfs-utils)" };
const MOUNT_GLUSTERFS: Program = Program { name: "mount.glusterfs", package: "glusterfs-client (or glusterfs-fuse)" };
const CEPH_FUSE: Program = Program { name: "ceph-fuse", package: "ceph-fuse" };
const MOUNT_CEPH: Program = Program { name: "mount.ceph", package: "ceph-common, or ceph-fuse" };
const MOUNT_TIMEOUT: Duration = Duration::from_secs(60);
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Nfs,
    GlusterFs,
    CephFs,
}

pub(super) struct NetworkFileSystem {
    kind: Kind,
    config: Arc<Config>,
}

/// The command that mounts a volume; the mount point follows the arguments.
#[derive(Debug)]
struct Mount {
    program: Program,
    arguments: Vec<String>,
    /// For the error message.
    source: String,
}

impl NetworkFileSystem {
    pub(super) fn new(kind: Kind, config: &Arc<Config>) -> Self {
        Self { kind, config: config.clone() }
    }

    async fn mount(&self, volume: Staged<'_>, pod: &Pod) -> Result<(), VolumeError> {
        let staging = volume.staging.to_owned();
        if on_thread(move || mount_point::is_mounted(&staging).map_err(VolumeError::io(&staging))).await? {
            return Ok(());
        }
        let (source, options) = (&volume.spec.source, volume.spec.mount_options());
        let mut key_file = None;
        let mount = if let Some(source) = &source.nfs {
            MOUNT_NFS.find()?;
            nfs(source, options)?
        } else if let Some(source) = &source.glusterfs {
            MOUNT_GLUSTERFS.find()?;
            let log = self.config.log_dir.join("glusterfs.log");
            glusterfs(source, &self.servers(source, pod).await?, options, &log)?
        } else if let Some(source) = &source.cephfs {
            let client = if CEPH_FUSE.find().is_ok() { CEPH_FUSE } else { MOUNT_CEPH };
            client.find()?;
            key_file = self.write_key(source, volume.spec, pod).await?;
            cephfs(source, client, key_file.as_ref().map(|file| file.0.as_path()), options)?
        } else {
            return Err(unmet("the volume is not a network file system"));
        };
        let staging = volume.staging.to_owned();
        let mounted = on_thread(move || run(&mount, &staging)).await;
        drop(key_file);
        mounted
    }

    /// The addresses in the volume's Endpoints.
    async fn servers(&self, source: &GlusterfsPersistentVolumeSource, pod: &Pod) -> Result<Vec<IpAddr>, VolumeError> {
        let namespace = source.endpoints_namespace.as_deref().unwrap_or(crate::pod::namespace(pod));
        let api: Api<Endpoints> = Api::namespaced(self.config.client.clone(), namespace);
        let what = format!("the Endpoints {namespace}/{}, which must list the GlusterFS servers", source.endpoints);
        let endpoints = api.get(&source.endpoints).await.map_err(|source| VolumeError::Api { what, source })?;
        let addresses = endpoints.subsets.into_iter().flatten().flat_map(|subset| subset.addresses.unwrap_or_default());
        Ok(addresses.filter_map(|address| address.ip.parse().ok()).collect())
    }

    /// Puts the Secret's key into a file, so that it is in no command line.
    async fn write_key(
        &self,
        source: &CephFSPersistentVolumeSource,
        spec: &VolumeSpec,
        pod: &Pod,
    ) -> Result<Option<KeyFile>, VolumeError> {
        let Some(reference) = &source.secret_ref else { return Ok(None) };
        let values = read_secret(&self.config.client, reference, pod).await?;
        let only = values.values().next().filter(|_| values.len() == 1);
        let key = values.get("key").or(only).ok_or_else(|| unmet("the cephfs Secret must have the entry \"key\""))?;
        let name = short_hash(&id_by_name(spec));
        let path = self.config.run_dir.join(format!("ceph-{name}.key"));
        node_agent_host::files::write_atomically(&path, key.trim().as_bytes(), 0o600)
            .map_err(VolumeError::io(&path))?;
        Ok(Some(KeyFile(path)))
    }
}

/// A file that is removed when it is dropped.
struct KeyFile(PathBuf);

impl Drop for KeyFile {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).ok();
    }
}

impl Plugin for NetworkFileSystem {
    fn name(&self) -> &'static str {
        match self.kind {
            Kind::Nfs => "kubernetes.io/nfs",
            Kind::GlusterFs => "kubernetes.io/glusterfs",
            Kind::CephFs => "kubernetes.io/cephfs",
        }
    }

    fn volume_id(&self, spec: &VolumeSpec) -> Option<String> {
        let is_ours = match self.kind {
            Kind::Nfs => spec.source.nfs.is_some(),
            Kind::GlusterFs => spec.source.glusterfs.is_some(),
            Kind::CephFs => spec.source.cephfs.is_some(),
        };
        is_ours.then(|| id_by_name(spec))
    }

    fn stage<'a>(&'a self, volume: Staged<'a>, pod: &'a Pod) -> Call<'a> {
        Box::pin(async move {
            if volume.spec.is_block() {
                return Err(unmet("a network file system is not a block device: use the volumeMode Filesystem"));
            }
            self.mount(volume, pod).await
        })
    }

    fn publish<'a>(&'a self, volume: Published<'a>, _pod: &'a Pod) -> Call<'a> {
        let (staging, target) = (volume.staging.to_owned(), volume.target.to_owned());
        Box::pin(on_thread(move || {
            if mount_point::is_mounted(&target).map_err(VolumeError::io(&target))? {
                return Ok(());
            }
            std::fs::create_dir_all(&target).map_err(VolumeError::io(&target))?;
            let arguments: [OsString; 4] = ["--no-canonicalize".into(), "--bind".into(), staging.into(), target.into()];
            MOUNT.run(MOUNT.command()?.args(arguments), MOUNT_TIMEOUT)?.require(&[0]).map(drop)
        }))
    }

    fn unstage<'a>(&'a self, volume: Staged<'a>) -> Call<'a> {
        let staging = volume.staging.to_owned();
        // The kernel removes the mount before it waits for the server, so the next call succeeds.
        let unmount = on_thread(move || mount_point::unmount(&staging).map_err(VolumeError::io(&staging)));
        Box::pin(async move {
            let result = tokio::time::timeout(UNMOUNT_TIMEOUT, unmount).await;
            result.unwrap_or_else(|_| Err(unmet("the server does not respond to the unmount")))
        })
    }

    fn statistics<'a>(&'a self, volume: Published<'a>) -> Call<'a, Option<Statistics>> {
        // Not at the target: a call that waits for the server keeps its mount busy, and the pod could not be deleted.
        let staging = volume.staging.to_owned();
        Box::pin(on_thread(move || {
            crate::volumes::statistics::of_volume(&staging, false).map(Some).map_err(VolumeError::io(&staging))
        }))
    }
}

fn run(mount: &Mount, target: &Path) -> Result<(), VolumeError> {
    let Mount { program, arguments, source } = mount;
    let outcome = program.run(program.command()?.args(arguments).arg(target), MOUNT_TIMEOUT);
    let mounted = outcome.and_then(|outcome| outcome.require(&[0])).and_then(|outcome| {
        // Otherwise pods would write to the node's disk.
        match mount_point::is_mounted(target).map_err(VolumeError::io(target))? {
            true => Ok(()),
            false => Err(unmet(format!("{} mounted nothing: {}", program.name, outcome.output))),
        }
    });
    let advice = "check that the server runs, exports this path, and is reachable from the node";
    mounted.map_err(|error| unmet(format!("cannot mount {source}: {error}; {advice}")))
}

/// The plugin's options, then the user's, which override them.
fn all_options(own: Vec<String>, read_only: Option<bool>, users: &[String]) -> Vec<String> {
    let read_only = (read_only == Some(true)).then(|| "ro".to_owned());
    own.into_iter().chain(users.iter().cloned()).chain(read_only).collect()
}

fn by_mount(fs_type: &str, options: &[String], source: String) -> Mount {
    let arguments = ["-t", fs_type, "-o", options.join(",").as_str(), source.as_str()].map(str::to_owned).to_vec();
    Mount { program: MOUNT, arguments, source }
}

fn nfs(source: &NFSVolumeSource, options: &[String]) -> Result<Mount, VolumeError> {
    let NFSVolumeSource { server, path, read_only } = source;
    check_characters("nfs.server", server, ".-_:[]")?;
    let host = if server.parse::<Ipv6Addr>().is_ok() { format!("[{server}]") } else { server.clone() };
    // The volume manager retries, and shows each error meanwhile.
    let options = all_options(vec!["retry=0".to_owned()], *read_only, options);
    Ok(by_mount("nfs", &options, format!("{host}:{path}")))
}

fn glusterfs(
    source: &GlusterfsPersistentVolumeSource,
    servers: &[IpAddr],
    options: &[String],
    log: &Path,
) -> Result<Mount, VolumeError> {
    check_characters("glusterfs.path", &source.path, "._-/")?;
    let Some((first, others)) = servers.split_first() else {
        return Err(unmet(format!("the Endpoints {:?} have no address: list the GlusterFS servers", source.endpoints)));
    };
    let mut own = vec!["log-level=ERROR".to_owned(), format!("log-file={}", log.display())];
    // The list is separated by colons, so it cannot hold IPv6 addresses.
    let backups = Vec::from_iter(others.iter().filter(|server| server.is_ipv4()).map(IpAddr::to_string));
    if !backups.is_empty() {
        own.push(format!("backup-volfile-servers={}", backups.join(":")));
    }
    Ok(by_mount("glusterfs", &all_options(own, source.read_only, options), format!("{first}:{}", source.path)))
}

fn cephfs(
    source: &CephFSPersistentVolumeSource,
    client: Program,
    key_file: Option<&Path>,
    options: &[String],
) -> Result<Mount, VolumeError> {
    let given = |field: &Option<String>| field.clone().filter(|text| !text.is_empty());
    let user = given(&source.user).unwrap_or_else(|| "admin".to_owned());
    check_characters("cephfs.user", &user, "._-")?;
    for monitor in &source.monitors {
        check_characters("cephfs.monitors", monitor, ".-_:[]")?;
    }
    let secret_file = given(&source.secret_file).unwrap_or_else(|| format!("/etc/ceph/{user}.secret"));
    check_characters("cephfs.secretFile", &secret_file, "._-/")?;
    let key_file = key_file.map_or(secret_file, |file| file.display().to_string());
    let monitors = source.monitors.join(",");
    let path = format!("/{}", given(&source.path).unwrap_or_default().trim_start_matches('/'));
    let name = format!("{monitors}:{path}");
    if client.name != CEPH_FUSE.name {
        let own = vec![format!("name={user}"), format!("secretfile={key_file}")];
        return Ok(by_mount("ceph", &all_options(own, source.read_only, options), name));
    }
    let mut arguments = vec!["--id".to_owned(), user, "--keyfile".to_owned(), key_file, "-m".to_owned(), monitors];
    arguments.extend(["-r".to_owned(), path]);
    let options = all_options(Vec::new(), source.read_only, options);
    if !options.is_empty() {
        arguments.extend(["-o".to_owned(), options.join(",")]);
    }
    Ok(Mount { program: CEPH_FUSE, arguments, source: name })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn line(mount: Result<Mount, VolumeError>) -> String {
        mount.map_or_else(
            |error| error.to_string(),
            |mount| format!("{} {}", mount.program.name, mount.arguments.join(" ")),
        )
    }

    #[test]
    fn each_type_is_mounted_with_its_clients_arguments() {
        let options = ["noatime".to_owned()];
        let source = from_value(json!({ "server": "fd00::1", "path": "/a b", "readOnly": true })).unwrap();
        assert_eq!(line(nfs(&source, &options)), "mount -t nfs -o retry=0,noatime,ro [fd00::1]:/a b");

        let source = from_value(json!({ "endpoints": "e", "path": "data" })).unwrap();
        let servers = ["192.0.2.1", "192.0.2.2", "192.0.2.3"].map(|server| server.parse::<IpAddr>().unwrap());
        assert_eq!(
            line(glusterfs(&source, &servers, &[], Path::new("/l"))),
            "mount -t glusterfs -o log-level=ERROR,log-file=/l,backup-volfile-servers=192.0.2.2:192.0.2.3 192.0.2.1:data"
        );
        assert!(line(glusterfs(&source, &[], &[], Path::new("/l"))).contains("list the GlusterFS servers"));

        let source = from_value(json!({ "monitors": ["a:6789", "b"], "path": "shop" })).unwrap();
        assert_eq!(
            line(cephfs(&source, MOUNT_CEPH, None, &[])),
            "mount -t ceph -o name=admin,secretfile=/etc/ceph/admin.secret a:6789,b:/shop"
        );
        assert_eq!(
            line(cephfs(&source, CEPH_FUSE, Some(Path::new("/k")), &options)),
            "ceph-fuse --id admin --keyfile /k -m a:6789,b -r /shop -o noatime"
        );
    }

    #[test]
    fn a_field_cannot_become_an_option() {
        let source = from_value(json!({ "server": "--bind", "path": "/" })).unwrap();
        assert!(line(nfs(&source, &[])).starts_with("nfs.server"));
        let source = from_value(json!({ "endpoints": "e", "path": "a --log-file=b" })).unwrap();
        assert!(line(glusterfs(&source, &[], &[], Path::new("/l"))).starts_with("glusterfs.path"));
        let source = from_value(json!({ "monitors": ["a"], "user": "a,conf=b" })).unwrap();
        assert!(line(cephfs(&source, MOUNT_CEPH, None, &[])).starts_with("cephfs.user"));
    }

    #[test]
    fn a_helper_that_succeeds_without_mounting_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let program = Program { name: "true", package: "coreutils" };
        let error = run(&Mount { program, arguments: Vec::new(), source: "a:/b".to_owned() }, dir.path()).unwrap_err();
        assert!(error.to_string().starts_with("cannot mount a:/b: true mounted nothing"), "{error}");
    }
}
