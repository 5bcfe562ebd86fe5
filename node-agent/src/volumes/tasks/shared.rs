//! Creates, limits and deletes the directories of shared volumes. All functions block.
//!
//! What may wait for the server is done by a program that can be killed.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kontiki_api::local_storage::is_handle;
use kontiki_api::node_storage::{Outcome, SecretReference, SharedDirectory};
use kontiki_api::shared_storage::{Engine, GLUSTER_SERVER};
use linux::mount_point;

use super::{SHELL, Work};
use crate::base::config::Config;
use crate::volumes::plugins::network_mount::{Source, client_of};
use crate::volumes::plugins::program::Program;
use crate::volumes::{AtPath as _, VolumeError, unmet};

const GLUSTER: Program = Program { name: "gluster", package: "glusterfs-server" };
const GLUSTERD: Program = Program { name: "glusterd", package: "glusterfs-server" };
const BRIEF: Duration = Duration::from_secs(60);
const LONG: Duration = Duration::from_secs(6 * 3600);
/// A new volume is open to any user of a pod, as a local one is.
const CREATE: &str = r#"[ -d "$1" ] || mkdir -m 777 "$1""#;
const FIND: &str = r#"ls -d "$1/""#;
const DELETE: &str = r#"exec rm -rf --one-file-system "$1""#;

/// The engines whose programs this node has.
pub(in crate::volumes) fn engines() -> BTreeSet<String> {
    let clients = Engine::ALL.into_iter().filter(|engine| client_of(*engine).is_ok()).map(Engine::name);
    clients.chain(GLUSTERD.find().is_ok().then_some(GLUSTER_SERVER)).map(str::to_owned).collect()
}

pub(super) fn mounts_dir(config: &Config) -> PathBuf {
    config.run_dir.join("storage-tasks")
}

/// The class's file system, mounted until this is dropped.
struct Mounted(PathBuf);

impl Mounted {
    fn of(work: &Work, directory: &SharedDirectory) -> Result<Self, VolumeError> {
        let SharedDirectory { share, handle, secret_ref, .. } = directory;
        let key = secret_ref.as_ref().map(|secret| read_key(work, secret)).transpose()?;
        if !is_handle(handle) {
            return Err(unmet(format!("the volume handle {handle:?} is not valid")));
        }
        let mounted = Self(mounts_dir(&work.node.config).join(handle));
        fs::create_dir_all(&mounted.0).at_path(&mounted.0)?;
        // They are meant for the pods.
        let options = Vec::from_iter(share.options.iter().filter(|option| *option != "ro").cloned());
        Source::of_share(share, share.path.clone(), key).mount(&work.node.config, &options, &mounted.0)?;
        Ok(mounted)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if mount_point::detach(&self.0).is_ok() {
            fs::remove_dir(&self.0).ok();
        }
    }
}

fn read_key(work: &Work, SecretReference { namespace, name, .. }: &SecretReference) -> Result<String, VolumeError> {
    let secrets = kube::Api::<Secret>::namespaced(work.node.config.client.clone(), namespace);
    let read = work.tokio.block_on(async { tokio::time::timeout(BRIEF, secrets.get(name)).await });
    let key = read.ok().and_then(|secret| secret.ok()?.data?.remove("key"));
    let key = key.ok_or_else(|| unmet(format!("cannot read the entry \"key\" of the Secret {namespace}/{name}")))?;
    Ok(String::from_utf8_lossy_owned(key.0))
}

fn shell(work: &Work, script: &str, path: &Path, limit: Duration) -> Result<(), VolumeError> {
    let mut command = SHELL.tied_command()?;
    command.args(["-c", script, "sh"]).arg(path);
    let done = SHELL.supervise(&mut command, limit, &mut || work.check()).and_then(|outcome| outcome.require(&[0]));
    done.map(drop).map_err(|error| unmet(format!("{error}; check that the server responds, and lets root write there")))
}

/// Runs `gluster volume quota VOLUME VERB DIRECTORY VALUE...`.
fn gluster_quota(directory: &SharedDirectory, verb: &str, values: &[String]) -> Result<(), VolumeError> {
    let path = directory.share.path_of(&directory.handle);
    let (volume, inside) = path.split_at(path.find('/').unwrap_or(0));
    let mut command = GLUSTER.command()?;
    command.args(["--mode=script", "volume", "quota", volume, verb, inside]).args(values);
    let done = GLUSTER.run(&mut command, BRIEF).and_then(|outcome| outcome.require(&[0]));
    done.map(drop).map_err(|error| unmet(format!("{error}; run `gluster volume quota {volume} enable`")))
}

pub(super) fn provide(
    work: &Work,
    directory: &SharedDirectory,
    bytes: u64,
    creates: bool,
) -> Result<Outcome, VolumeError> {
    let mounted = Mounted::of(work, directory)?;
    let path = mounted.0.join(&directory.handle);
    shell(work, if creates { CREATE } else { FIND }, &path, BRIEF)?;
    match directory.share.engine {
        Engine::GlusterFs if directory.share.quota => gluster_quota(directory, "limit-usage", &[bytes.to_string()])?,
        Engine::CephFs if directory.share.quota => {
            let (name, flags) = ("ceph.quota.max_bytes", rustix::fs::XattrFlags::empty());
            rustix::fs::setxattr(&path, name, bytes.to_string().as_bytes(), flags).map_err(|error| {
                unmet(format!("cannot set the quota: {error}; give the Ceph user the flag p, or set the parameter quota to \"false\""))
            })?;
        }
        Engine::Nfs | Engine::GlusterFs | Engine::CephFs => {}
    }
    Ok(Outcome::default())
}

pub(super) fn remove(work: &Work, directory: &SharedDirectory) -> Result<Outcome, VolumeError> {
    let mounted = Mounted::of(work, directory)?;
    if directory.share.engine == Engine::GlusterFs && directory.share.quota {
        // An earlier attempt may have removed it.
        gluster_quota(directory, "remove", &[]).ok();
    }
    shell(work, DELETE, &mounted.0.join(&directory.handle), LONG).map(|()| Outcome::default())
}
