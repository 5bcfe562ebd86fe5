//! Mounts of NFS, GlusterFS and CephFS, by the host's own clients.
//!
//! Everything that may wait for a server runs in a helper process that can be killed, or on a thread that can be left behind.

use std::io;
use std::net::{IpAddr, Ipv6Addr, TcpStream};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::{CephFSPersistentVolumeSource, GlusterfsPersistentVolumeSource, NFSVolumeSource};
use kontiki_api::shared_storage::{Engine, Share};
use linux::mount_point;

use super::program::Program;
use super::{check_characters, on_thread, short_hash};
use crate::base::config::Config;
use crate::volumes::plugin::{Published, Statistics};
use crate::volumes::{AtPath as _, VolumeError, unmet};

const MOUNT: Program = Program { name: "mount", package: "mount" };
const MOUNT_NFS: Program = Program { name: "mount.nfs", package: "nfs-common (or nfs-utils)" };
const MOUNT_GLUSTERFS: Program = Program { name: "mount.glusterfs", package: "glusterfs-client (or glusterfs-fuse)" };
const CEPH_FUSE: Program = Program { name: "ceph-fuse", package: "ceph-fuse" };
const MOUNT_CEPH: Program = Program { name: "mount.ceph", package: "ceph-common, or ceph-fuse" };
const MOUNT_TIMEOUT: Duration = Duration::from_secs(60);
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// A server that takes longer to say whether a mount is alive only hangs.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const GLUSTERD_PORT: u16 = 24007;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// What to mount.
pub(in crate::volumes) enum Source {
    Nfs(NFSVolumeSource),
    GlusterFs(GlusterfsPersistentVolumeSource, Vec<IpAddr>),
    /// With the key, unless the source names a file with it.
    CephFs(CephFSPersistentVolumeSource, Option<String>),
}

impl Source {
    /// A directory of a class's file system.
    pub(in crate::volumes) fn of_share(share: &Share, path: String, key: Option<String>) -> Self {
        let Share { servers, user, .. } = share.clone();
        match share.engine {
            Engine::Nfs => Self::Nfs(NFSVolumeSource { server: servers.concat(), path, read_only: None }),
            Engine::GlusterFs => {
                let servers = servers.iter().filter_map(|server| server.parse().ok()).collect();
                Self::GlusterFs(GlusterfsPersistentVolumeSource { path, ..Default::default() }, servers)
            }
            Engine::CephFs => Self::CephFs(
                CephFSPersistentVolumeSource { monitors: servers, path: Some(path), user, ..Default::default() },
                key,
            ),
        }
    }

    /// It blocks.
    pub(in crate::volumes) fn mount(
        &self,
        config: &Config,
        options: &[String],
        target: &Path,
    ) -> Result<(), VolumeError> {
        match self {
            Self::Nfs(source) => client_of(Engine::Nfs).and_then(|_| run(&nfs(source, options)?, target)),
            Self::GlusterFs(source, servers) => {
                client_of(Engine::GlusterFs)?;
                run(
                    &glusterfs(source, &responding_first(servers), options, &config.log_dir.join("glusterfs.log"))?,
                    target,
                )
            }
            Self::CephFs(source, key) => {
                let client = client_of(Engine::CephFs)?;
                let path = config.run_dir.join(format!("ceph-{}.key", short_hash(&target.to_string_lossy())));
                // In a file, so that it is in no command line.
                let file = key.as_ref().map(|key| {
                    let written = linux::files::write_atomically(&path, key.trim().as_bytes(), 0o600);
                    written.map(|()| KeyFile(path.clone())).at_path(&path)
                });
                let file = file.transpose()?;
                run(&cephfs(source, client, file.as_ref().map(|file| file.0.as_path()), options)?, target)
            }
        }
    }
}

/// The installed program that mounts this kind. The error names the package.
pub(in crate::volumes) fn client_of(engine: Engine) -> Result<Program, VolumeError> {
    let program = match engine {
        Engine::Nfs => MOUNT_NFS,
        Engine::GlusterFs => MOUNT_GLUSTERFS,
        Engine::CephFs if CEPH_FUSE.find().is_ok() => CEPH_FUSE,
        Engine::CephFs => MOUNT_CEPH,
    };
    program.find().map(|_| program)
}

/// The client would wait minutes for a first server that has lost power.
fn responding_first(servers: &[IpAddr]) -> Vec<IpAddr> {
    let responds =
        |server: &IpAddr| TcpStream::connect_timeout(&(*server, GLUSTERD_PORT).into(), CONNECT_TIMEOUT).is_ok();
    let mut servers = servers.to_vec();
    if servers.len() > 1 {
        let first = servers.iter().position(responds).unwrap_or(0);
        servers.rotate_left(first);
    }
    servers
}

/// Whether the mount will never work again: its FUSE daemon has ended, or its server has lost the directory. It may wait for the server.
fn is_dead(staging: &Path) -> bool {
    match rustix::fs::statfs(staging).map_err(|error| io::Error::from(error).kind()) {
        Err(io::ErrorKind::StaleNetworkFileHandle | io::ErrorKind::ConnectionAborted) => true,
        // GlusterFS' daemon says the same while too few servers respond.
        Err(io::ErrorKind::NotConnected) => !has_daemon(staging),
        Ok(_) | Err(_) => false,
    }
}

fn has_daemon(staging: &Path) -> bool {
    let staging = staging.canonicalize().unwrap_or_else(|_| staging.to_owned());
    let serves = |line: Vec<u8>| line.split(|byte| *byte == 0).any(|word| word == staging.as_os_str().as_bytes());
    std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .any(|it| std::fs::read(it.path().join("cmdline")).is_ok_and(serves))
}

/// Whether a file system is mounted there that is not known to be dead.
async fn is_usable(staging: &Path) -> Result<bool, VolumeError> {
    let staging = staging.to_owned();
    if !mount_point::is_mounted(&staging).at_path(&staging)? {
        return Ok(false);
    }
    tokio::time::timeout(CHECK_TIMEOUT, on_thread(move || Ok(!is_dead(&staging)))).await.unwrap_or(Ok(true))
}

/// Mounts the source, unless a mount that works is there.
pub(super) async fn stage(
    config: &std::sync::Arc<Config>,
    source: impl Future<Output = Result<Source, VolumeError>>,
    options: &[String],
    staging: &Path,
) -> Result<(), VolumeError> {
    if is_usable(staging).await? {
        return Ok(());
    }
    let (source, config, options, staging) = (source.await?, config.clone(), options.to_vec(), staging.to_owned());
    on_thread(move || {
        mount_point::detach(&staging).at_path(&staging)?;
        source.mount(&config, &options, &staging)
    })
    .await
}

pub(super) async fn publish(volume: Published<'_>) -> Result<(), VolumeError> {
    if !is_usable(volume.staging).await? {
        return Err(VolumeError::Waiting("the node's mount of the volume has broken, and is made again".to_owned()));
    }
    let (staging, target) = (volume.staging.to_owned(), volume.target.to_owned());
    on_thread(move || {
        match mount_point::is_mounted(&target).at_path(&target)? {
            true if mount_point::is_same(&staging, &target) => return Ok(()),
            true => {}
            false => std::fs::create_dir_all(&target).at_path(&target)?,
        }
        // A dead mount is covered: unmounting it would show an empty directory to a container that starts meanwhile.
        let mut command = MOUNT.command()?;
        command.args(["--no-canonicalize", "--bind"]).args([staging, target]);
        MOUNT.run(&mut command, MOUNT_TIMEOUT)?.require(&[0]).map(drop)
    })
    .await
}

pub(super) async fn is_broken(volume: Published<'_>) -> Result<bool, VolumeError> {
    let (staging, target) = (volume.staging.to_owned(), volume.target.to_owned());
    on_thread(move || Ok(is_dead(&staging) || !mount_point::is_same(&staging, &target))).await
}

pub(super) async fn unstage(staging: &Path) -> Result<(), VolumeError> {
    let staging = staging.to_owned();
    // The kernel removes the mount before it waits for the server, so the next call succeeds.
    let unmount = on_thread(move || mount_point::unmount(&staging).at_path(&staging));
    let result = tokio::time::timeout(UNMOUNT_TIMEOUT, unmount).await;
    result.unwrap_or_else(|_| Err(unmet("the server does not respond to the unmount")))
}

/// Not at the target: a call that waits for the server keeps its mount busy, and the pod could not be deleted.
pub(super) async fn statistics(staging: &Path) -> Result<Option<Statistics>, VolumeError> {
    let staging = staging.to_owned();
    on_thread(move || crate::volumes::statistics::of_volume(&staging, false).map(Some).at_path(&staging)).await
}

/// The command that mounts a volume; the mount point follows the arguments.
#[derive(Debug)]
struct Mount {
    program: Program,
    arguments: Vec<String>,
    /// For the error message.
    source: String,
}

/// A file that is removed when it is dropped.
struct KeyFile(PathBuf);

impl Drop for KeyFile {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).ok();
    }
}

fn run(mount: &Mount, target: &Path) -> Result<(), VolumeError> {
    let Mount { program, arguments, source } = mount;
    let outcome = program.run(program.command()?.args(arguments).arg(target), MOUNT_TIMEOUT);
    let mounted = outcome.and_then(|outcome| outcome.require(&[0])).and_then(|outcome| {
        // Otherwise pods would write to the node's disk.
        match mount_point::is_mounted(target).at_path(target)? {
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
