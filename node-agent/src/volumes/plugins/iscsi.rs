//! `iscsi`, through the host's `iscsiadm` and `iscsid`.
//!
//! Sessions and disks are found in sysfs, so udev is not needed. A session ends with the last volume of its target, and only
//! if the agent began it. There is no multipathing: the first portal that accepts the login is used.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ISCSIPersistentVolumeSource, Pod};
use linux::mount_point;
use node_agent_network::locks::Locks;

use super::program::Program;
use super::{check_characters, device, loop_device, on_thread, read_secret, short_hash};
use crate::base::config::Config;
use crate::volumes::plugin::{Call, Cutoff, Needs, Plugin, Published, Staged, VolumeSpec};
use crate::volumes::{AtPath as _, VolumeError, unmet};

const ISCSIADM: Program = Program { name: "iscsiadm", package: "open-iscsi (or iscsi-initiator-utils)" };
const TIMEOUT: Duration = Duration::from_secs(60);
/// The kernel scans a new session in the background.
const SCAN_ATTEMPTS: usize = 100;
const SCAN_PAUSE: Duration = Duration::from_millis(100);
/// Exit codes of `iscsiadm`.
const EXISTS: i32 = 15;
const NOT_FOUND: i32 = 21;
/// The entries of the Secret, which are also the names of the settings.
const CHAP: [&str; 4] = [
    "node.session.auth.username",
    "node.session.auth.password",
    "node.session.auth.username_in",
    "node.session.auth.password_in",
];

pub(super) struct Iscsi {
    config: Arc<Config>,
    /// Calls for the LUNs of one target take turns, since they share its session.
    locks: Locks,
}

/// A volume's target and LUN.
#[derive(Debug, Clone)]
struct Target {
    iqn: String,
    lun: i32,
    portals: Vec<Portal>,
    interface: String,
    initiator: Option<String>,
    /// Has a file for each staged LUN of the target, with its disk's identity, and one for each portal at which the agent has logged in.
    records: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Portal {
    host: String,
    port: u16,
}

impl Portal {
    fn parse(text: &str) -> Result<Self, VolumeError> {
        check_characters("the iSCSI portal", text, ".-_:[]")?;
        let with_port = text.rsplit_once(':').filter(|(host, _)| host.ends_with(']') || !host.contains(':'));
        let (host, port) = with_port.unwrap_or((text, "3260"));
        let port = port.parse().map_err(|_| unmet(format!("the iSCSI portal {text:?} is not valid: use HOST:PORT")))?;
        Ok(Self { host: host.trim_matches(['[', ']']).to_owned(), port })
    }

    fn text(&self) -> String {
        let Self { host, port } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

impl Target {
    fn of(source: &ISCSIPersistentVolumeSource, run_dir: &Path) -> Result<Self, VolumeError> {
        check_characters("iscsi.iqn", &source.iqn, ".-_:")?;
        let portals = [&source.target_portal].into_iter().chain(source.portals.iter().flatten());
        let portals = portals.map(|portal| Portal::parse(portal)).collect::<Result<Vec<_>, _>>()?;
        let initiator = source.initiator_name.clone().filter(|name| !name.is_empty());
        let mut interface = source.iscsi_interface.clone().filter(|name| !name.is_empty()).unwrap_or("default".into());
        check_characters("iscsi.iscsiInterface", &interface, ".-_:")?;
        if let Some(name) = &initiator {
            check_characters("iscsi.initiatorName", name, ".-_:")?;
            if interface != "default" {
                return Err(unmet("set iscsi.initiatorName or iscsi.iscsiInterface, not both"));
            }
            interface = format!("kontiki-{}", short_hash(name));
        }
        let records = run_dir.join("iscsi").join(short_hash(&format!("{} {interface}", source.iqn)));
        Ok(Self { iqn: source.iqn.clone(), lun: source.lun, portals, interface, initiator, records })
    }

    fn lun_record(&self) -> PathBuf {
        let portal = self.portals.first().map_or_default(Portal::text);
        self.records.join(format!("lun {} {portal}", self.lun))
    }

    fn login_record(&self, portal: &Portal) -> PathBuf {
        self.records.join(format!("login {}", portal.text()))
    }

    /// The sysfs directory of the session with one of the portals.
    fn session(&self) -> Option<PathBuf> {
        let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default().trim().to_owned();
        entries(Path::new("/sys/class/iscsi_session")).find(|session| {
            let number = name_of(session).replace("session", "");
            let connection = PathBuf::from(format!("/sys/class/iscsi_connection/connection{number}:0"));
            let (host, port) = (read(connection.join("persistent_address")), read(connection.join("persistent_port")));
            read(session.join("targetname")) == self.iqn
                && read(session.join("ifacename")) == self.interface
                && self.portals.iter().any(|portal| portal.host == host && portal.port.to_string() == port)
        })
    }

    /// The LUN's directory in sysfs.
    fn scsi_device(&self) -> Option<PathBuf> {
        let devices = self.session()?.join("device");
        let targets = entries(&devices).filter(|entry| name_of(entry).starts_with("target"));
        let suffix = format!(":{}", self.lun);
        targets.flat_map(|target| entries(&target)).find(|lun| name_of(lun).ends_with(&suffix))
    }

    /// Tells the disk from one that a later scan finds at the same LUN. Empty if it is gone or offline.
    fn disk_identity(&self) -> String {
        let is_online =
            |lun: &PathBuf| fs::read_to_string(lun.join("state")).is_ok_and(|state| state.trim() != "offline");
        self.scsi_device()
            .filter(is_online)
            .and_then(|lun| fs::metadata(lun).ok())
            .map_or_default(|it| it.ino().to_string())
    }

    /// Whether the disk that was staged has been cut off by the fence. A session that only waits for its target keeps it.
    fn is_offline(&self) -> bool {
        fs::read_to_string(self.lun_record()).is_ok_and(|staged| !staged.is_empty() && staged != self.disk_identity())
    }

    /// Makes the kernel forget the disk and its cached blocks. The LUN may be another disk when it is next used.
    fn delete_disk(&self) -> Result<(), VolumeError> {
        let Some(file) = self.scsi_device().map(|lun| lun.join("delete")) else { return Ok(()) };
        fs::write(&file, "1").at_path(&file)
    }

    /// The LUN's block device, once the kernel has found it.
    fn disk(&self) -> Option<PathBuf> {
        let disk = loop_device::device_file(&name_of(&entries(&self.scsi_device()?.join("block")).next()?)).ok()?;
        fs::File::open(&disk).is_ok().then_some(disk)
    }

    /// Runs `iscsiadm` on the node record of one portal.
    fn node(&self, portal: &Portal, arguments: &[&str], codes: &[i32]) -> Result<(), VolumeError> {
        let portal = portal.text();
        let record = ["-m", "node", "-T", self.iqn.as_str(), "-p", portal.as_str(), "-I", self.interface.as_str()];
        iscsiadm(&[&record[..], arguments].concat(), codes)
    }

    fn log_in(&self, chap: &[(&'static str, String)]) -> Result<(), VolumeError> {
        ISCSIADM.find()?;
        fs::create_dir_all(&self.records).at_path(&self.records)?;
        // The scan for another LUN of the agent's session has found this one, too.
        let is_own_session = entries(&self.records).any(|record| name_of(&record).starts_with("login "));
        if is_own_session && !self.lun_record().exists() {
            self.delete_disk()?;
        }
        touch(&self.lun_record())?;
        if let Some(session) = self.session() {
            if self.disk().is_some() {
                return Ok(());
            }
            return iscsiadm(&["-m", "session", "-r", &name_of(&session).replace("session", ""), "--rescan"], &[0]);
        }
        if let Some(name) = &self.initiator {
            let interface = ["-m", "iface", "-I", self.interface.as_str(), "-o"];
            iscsiadm(&[&interface[..], &["new"][..]].concat(), &[0, EXISTS])?;
            let update = ["update", "-n", "iface.initiatorname", "-v", name.as_str()];
            iscsiadm(&[&interface[..], &update[..]].concat(), &[0])?;
        }
        let mut errors = Vec::new();
        for portal in &self.portals {
            match self.log_in_at(portal, chap) {
                Ok(()) => return Ok(()),
                Err(error) => errors.push(format!("{}: {error}", portal.text())),
            }
        }
        let advice = "check that iscsid runs on the node, and the portal, the IQN and the CHAP Secret";
        Err(unmet(format!("cannot log in to {} at {}; {advice}", self.iqn, errors.join("; "))))
    }

    fn log_in_at(&self, portal: &Portal, chap: &[(&'static str, String)]) -> Result<(), VolumeError> {
        touch(&self.login_record(portal))?;
        self.node(portal, &["-o", "new"], &[0])?;
        let method = if chap.is_empty() { "None" } else { "CHAP" };
        // The volume manager retries, and logs in again after a reboot if the volume is still needed.
        let own = [("node.startup", "manual"), ("node.session.initial_login_retry_max", "1")];
        let own = own.into_iter().chain([("node.session.auth.authmethod", method)]);
        for (name, value) in own.chain(chap.iter().map(|(name, value)| (*name, value.as_str()))) {
            self.node(portal, &["-o", "update", "-n", name, "-v", value], &[0])?;
        }
        self.node(portal, &["--login"], &[0, EXISTS])
    }

    /// Ends the agent's sessions, unless another LUN of the target is staged.
    fn log_out(&self) -> Result<(), VolumeError> {
        if let Some(disk) = self.disk() {
            fs::File::open(&disk).and_then(|disk| disk.sync_all()).at_path(&disk)?;
        }
        let own = self.lun_record();
        if entries(&self.records).any(|record| record != own && name_of(&record).starts_with("lun ")) {
            self.delete_disk()?;
            return linux::files::remove_all(&own).at_path(&own);
        }
        for record in entries(&self.records) {
            if let Some(portal) = name_of(&record).strip_prefix("login ") {
                let portal = Portal::parse(portal)?;
                // Without a session this needs iscsid for nothing, and the login may have failed for lack of it.
                if (Self { portals: vec![portal.clone()], ..self.clone() }).session().is_some() {
                    self.node(&portal, &["--logout"], &[0, NOT_FOUND])?;
                }
                self.node(&portal, &["-o", "delete"], &[0, NOT_FOUND])?;
            }
        }
        linux::files::remove_all(&self.records).at_path(&self.records)
    }
}

fn iscsiadm(arguments: &[&str], codes: &[i32]) -> Result<(), VolumeError> {
    ISCSIADM.run(ISCSIADM.command()?.args(arguments), TIMEOUT)?.require(codes).map(drop)
}

fn entries(directory: &Path) -> std::vec::IntoIter<PathBuf> {
    Vec::from_iter(linux::files::paths_in(directory)).into_iter()
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn touch(path: &Path) -> Result<(), VolumeError> {
    fs::File::options().append(true).create(true).open(path).map(drop).at_path(path)
}

fn source(spec: &VolumeSpec) -> Result<&ISCSIPersistentVolumeSource, VolumeError> {
    spec.source.iscsi.as_ref().ok_or_else(|| unmet("the volume is not an iSCSI volume"))
}

impl Iscsi {
    pub(super) fn new(config: &Arc<Config>) -> Self {
        Self { config: config.clone(), locks: Locks::default() }
    }

    async fn is_offline(&self, spec: &VolumeSpec) -> Result<bool, VolumeError> {
        let target = Target::of(source(spec)?, &self.config.run_dir)?;
        on_thread(move || Ok(target.is_offline())).await
    }

    async fn chap(
        &self,
        source: &ISCSIPersistentVolumeSource,
        pod: &Pod,
    ) -> Result<Vec<(&'static str, String)>, VolumeError> {
        let reference = source.secret_ref.as_ref().filter(|_| source.chap_auth_session == Some(true));
        let Some(reference) = reference else { return Ok(Vec::new()) };
        let mut values = read_secret(&self.config.client, reference, pod).await?;
        let chap = Vec::from_iter(CHAP.into_iter().filter_map(|name| Some((name, values.remove(name)?))));
        // iscsiadm stores each setting as a line.
        if chap.is_empty() || chap.iter().any(|(_, value)| value.contains(char::is_control)) {
            return Err(unmet(format!("the CHAP Secret must have {} and {}, without line breaks", CHAP[0], CHAP[1])));
        }
        Ok(chap)
    }

    async fn attach(&self, volume: Staged<'_>, pod: &Pod) -> Result<(), VolumeError> {
        let source = source(volume.spec)?;
        let target = Target::of(source, &self.config.run_dir)?;
        let chap = self.chap(source, pod).await?;
        let turn = self.locks.lock(&target.iqn).await;
        let (own, staging) = (target.clone(), volume.staging.to_owned());
        on_thread(move || {
            if own.is_offline() {
                mount_point::detach(&staging).at_path(&staging)?;
                own.delete_disk()?;
                fs::write(own.lun_record(), "").at_path(&own.records)?;
            }
            own.log_in(&chap)
        })
        .await?;
        drop(turn);
        let disk = wait_for_disk(&target).await?;
        on_thread(move || fs::write(target.lun_record(), target.disk_identity()).at_path(&target.records)).await?;
        if volume.spec.is_block() {
            return Ok(());
        }
        let (staging, fs_type) = (volume.staging.to_owned(), source.fs_type.clone().unwrap_or_default());
        let mut options = volume.spec.mount_options().to_vec();
        options.extend((source.read_only == Some(true)).then(|| "ro".to_owned()));
        on_thread(move || device::format_and_mount(&disk, &staging, &fs_type, &options)).await
    }
}

async fn wait_for_disk(target: &Target) -> Result<PathBuf, VolumeError> {
    for _ in 0..SCAN_ATTEMPTS {
        let target = target.clone();
        if let Some(disk) = on_thread(move || Ok(target.disk())).await? {
            return Ok(disk);
        }
        tokio::time::sleep(SCAN_PAUSE).await;
    }
    Err(unmet(format!(
        "{} has no disk at LUN {}: check iscsi.lun and the target's access list",
        target.iqn, target.lun
    )))
}

impl Plugin for Iscsi {
    fn name(&self) -> &'static str {
        "kubernetes.io/iscsi"
    }

    fn volume_id(&self, spec: &VolumeSpec) -> Option<String> {
        let source = spec.source.iscsi.as_ref()?;
        let portal = Portal::parse(&source.target_portal).map_or_else(|_| source.target_portal.clone(), |it| it.text());
        Some(format!("{portal}:{}:{}", source.iqn, source.lun))
    }

    fn has_mount_level(&self) -> bool {
        false
    }

    fn prepare<'a>(&'a self, spec: &'a VolumeSpec) -> Call<'a, Needs> {
        let (attachment, applies_fs_group) = (spec.exclusive_name(), self.applies_fs_group(spec));
        let needs = Needs { may_break: attachment.is_some(), attachment, applies_fs_group, republishes: false };
        Box::pin(std::future::ready(Ok(needs)))
    }

    fn stage<'a>(&'a self, volume: Staged<'a>, pod: &'a Pod) -> Call<'a> {
        Box::pin(self.attach(volume, pod))
    }

    fn publish<'a>(&'a self, volume: Published<'a>, _pod: &'a Pod) -> Call<'a> {
        Box::pin(async move {
            let from = match volume.spec.is_block() {
                true => wait_for_disk(&Target::of(source(volume.spec)?, &self.config.run_dir)?).await?,
                false => volume.staging.to_owned(),
            };
            let target = volume.target.to_owned();
            if self.is_offline(volume.spec).await? {
                return Err(VolumeError::Waiting("the disk is offline, and is attached again".to_owned()));
            }
            on_thread(move || mount_point::bind_over(&from, &target).at_path(&target)).await
        })
    }

    fn is_broken<'a>(&'a self, volume: Published<'a>) -> Call<'a, bool> {
        Box::pin(async move {
            let is_covered = volume.spec.is_block() || mount_point::is_same(volume.staging, volume.target);
            Ok(!is_covered || self.is_offline(volume.spec).await?)
        })
    }

    fn cutoff(&self, volume: Staged<'_>) -> Option<Cutoff> {
        let target = Target::of(source(volume.spec).ok()?, &self.config.run_dir).ok()?;
        Some(Cutoff::Offline(target.scsi_device()?.canonicalize().ok()?.join("state")))
    }

    fn unstage<'a>(&'a self, volume: Staged<'a>) -> Call<'a> {
        Box::pin(async move {
            let staging = volume.staging.to_owned();
            let unmount = move || {
                mount_point::unmount(&staging).at_path(&staging)?;
                mount_point::end_copies(&staging);
                Ok(())
            };
            on_thread(unmount).await?;
            // A volume that is not valid was never staged.
            let Ok(target) = Target::of(source(volume.spec)?, &self.config.run_dir) else { return Ok(()) };
            let _turn = self.locks.lock(&target.iqn).await;
            on_thread(move || target.log_out()).await
        })
    }

    fn applies_fs_group(&self, spec: &VolumeSpec) -> bool {
        !spec.is_block() && spec.source.iscsi.as_ref().is_some_and(|source| source.read_only != Some(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn portals_get_the_default_port() {
        for (text, expected) in [
            ("192.0.2.1", "192.0.2.1:3260"),
            ("san.example.test:860", "san.example.test:860"),
            ("fd00::1", "[fd00::1]:3260"),
            ("[fd00::1]", "[fd00::1]:3260"),
            ("[fd00::1]:860", "[fd00::1]:860"),
        ] {
            assert_eq!(Portal::parse(text).unwrap().text(), expected);
        }
        for text in ["", "--logout", "a:b", "a/../b"] {
            assert!(Portal::parse(text).is_err(), "{text}");
        }
    }
}
