//! IPv4 forwarding, turned on for the gateways of a network namespace and restored by the last of them.
//!
//! It is enabled per interface, and `net.ipv4.ip_forward` is not written. If that is on when the last gateway closes,
//! another program needs forwarding, so it stays on.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use linux::files::{ignore_missing, read_if_present, remove_all, write_atomically};
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use crate::record;

const FORMAT: u32 = 1;
const SETTINGS: &str = "/proc/sys/net/ipv4/conf";
/// The entry of [`SETTINGS`] that is `net.ipv4.ip_forward`.
const ALL: &str = "all";
/// Interfaces of clusters and pods begin so; their owners switch them.
const OWN_PREFIX: &str = "kt";

/// The record of this network namespace, locked.
pub(super) struct Forwarding {
    path: PathBuf,
    record: Record,
    _lock: Flock<File>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    format: u32,
    /// The interfaces of open gateways.
    gateways: BTreeSet<String>,
    /// The interfaces that forward only for their sake.
    enabled: BTreeSet<String>,
}

impl Forwarding {
    pub(super) fn is_in_use(run_dir: &Path) -> io::Result<bool> {
        path(run_dir)?.try_exists()
    }

    pub(super) fn lock(run_dir: &Path) -> io::Result<Self> {
        let lock = Flock::lock(File::open(run_dir)?, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
        let path = path(run_dir)?;
        let fix = "take that release's clusters down, or remove it";
        let record = match read_if_present(&path)? {
            Some(bytes) => record::decode(&path, &bytes, |record: &Record| record.format == FORMAT, fix)?,
            None => Record { format: FORMAT, gateways: BTreeSet::new(), enabled: BTreeSet::new() },
        };
        Ok(Self { path, record, _lock: lock })
    }

    pub(super) fn has(&self, gateway: &str) -> bool {
        self.record.gateways.contains(gateway)
    }

    /// Records the gateway, and the interfaces that are to forward only for gateways, before any is switched. Returns those.
    pub(super) fn join(&mut self, gateway: &str) -> io::Result<BTreeSet<String>> {
        let before = self.record.clone();
        self.record.gateways.insert(gateway.to_owned());
        let is_router = is_on(ALL);
        if !is_router {
            let is_ours = |name: &String| before.enabled.contains(name) || !is_on(name);
            self.record.enabled = other_interfaces()?.filter(is_ours).collect();
        }
        if self.record != before {
            self.save()?;
        }
        Ok(if is_router { BTreeSet::new() } else { self.record.enabled.clone() })
    }

    pub(super) fn disable_if_last(&self, gateway: &str) -> io::Result<()> {
        // A gateway whose interface is gone may never be closed.
        let is_open = |other: &String| other != gateway && Path::new(SETTINGS).join(other).exists();
        if is_on(ALL) || self.record.gateways.iter().any(is_open) {
            return Ok(());
        }
        self.record.enabled.iter().try_for_each(|name| set(name, false))
    }

    pub(super) fn leave(&mut self, gateway: &str) -> io::Result<()> {
        self.record.gateways.remove(gateway);
        if self.record.gateways.is_empty() { remove_all(&self.path) } else { self.save() }
    }

    fn save(&self) -> io::Result<()> {
        write_atomically(&self.path, &serde_json::to_vec(&self.record)?, 0o600)
    }
}

fn path(run_dir: &Path) -> io::Result<PathBuf> {
    let namespace = fs::metadata("/proc/thread-self/ns/net")?.ino();
    Ok(run_dir.join(format!("kontiki-forwarding-{namespace}.json")))
}

fn other_interfaces() -> io::Result<impl Iterator<Item = String>> {
    let names = fs::read_dir(SETTINGS)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(|name| ![ALL, "default", "lo"].contains(&name.as_str()) && !name.starts_with(OWN_PREFIX)))
}

fn is_on(interface: &str) -> bool {
    fs::read_to_string(format!("{SETTINGS}/{interface}/forwarding")).is_ok_and(|value| value.trim() != "0")
}

/// Switches the forwarding of what comes in by an interface; a missing interface is fine.
pub(super) fn set(interface: &str, on: bool) -> io::Result<()> {
    if is_on(interface) == on {
        return Ok(());
    }
    ignore_missing(fs::write(format!("{SETTINGS}/{interface}/forwarding"), if on { "1" } else { "0" })).map_err(
        |error| io::Error::new(error.kind(), format!("cannot set net.ipv4.conf.{interface}.forwarding: {error}")),
    )
}
