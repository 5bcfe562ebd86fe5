//! The settings of a claim's backups. Each comes from its VolumeBackupPolicy, or else from the annotation of the claim, or else from
//! that of its class. The API has checked the policy, so an error always names an annotation.
//!
//! A claim without an interval has the default schedule if the masters have a location for backups (docs/decisions/0163).

use std::time::Duration;

use client::Key;
use k8s_openapi::api::core::v1::PersistentVolumeClaim as Claim;
use k8s_openapi::api::storage::v1::StorageClass;
use kontiki_api::local_storage::{TRASH, WRAP};
use kontiki_api::volume_backup::annotation::{EVERY, KEEP, KEEP_DAILY, MAX_PAUSE, READ_LIVE};
use kontiki_api::volume_backup::{VolumeBackupPolicy, VolumeBackupPolicySpec, parse_every, parse_max_pause};
use kube::ResourceExt as _;
use serde::Deserialize as _;
use serde_json::Value;

use crate::framework::caches::Caches;

const EVERY_DEFAULT: &str = "1d";
const PAUSE_DEFAULT: u32 = 30;
/// The longest pause, in seconds, of a backup that nobody has asked for.
const UNASKED_PAUSE_DEFAULT: u32 = 2;
const KEEP_DEFAULT: u32 = 24;
const KEEP_DAILY_DEFAULT: u32 = 14;
const KEEP_MAX: u32 = 10_000;

pub(super) struct BackupSettings {
    policy: VolumeBackupPolicySpec,
    pub(super) claim: Claim,
    class: StorageClass,
    has_location: bool,
}

/// Why a backup is made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// A user has requested it, or has chosen the schedule.
    Asked,
    /// The default schedule.
    Default,
}

impl BackupSettings {
    pub(super) fn of(caches: &Caches, claim: Claim) -> Self {
        let key = Key::new(claim.namespace().unwrap_or_default(), claim.name_any());
        let policy = caches.typed::<VolumeBackupPolicy>(&key).unwrap_or_default().spec;
        let class = client::storage::class_of_claim(&claim);
        let class = caches.typed(&Key::new("", class)).unwrap_or_default();
        Self { policy, claim, class, has_location: caches.options().has_backup_location }
    }

    pub(super) fn of_json(caches: &Caches, claim: &Value) -> Self {
        Self::of(caches, Claim::deserialize(claim).unwrap_or_default())
    }

    pub(super) fn key(&self) -> Key {
        Key::new(self.claim.namespace().unwrap_or_default(), self.claim.name_any())
    }

    fn annotation(&self, name: &str) -> Option<&str> {
        let values = [self.claim.annotations(), self.class.annotations()].into_iter().filter_map(|all| all.get(name));
        values.map(|value| value.trim()).find(|value| !value.is_empty())
    }

    fn chosen_interval(&self) -> Option<&str> {
        self.policy.every.as_deref().or_else(|| self.annotation(EVERY))
    }

    /// Whether the claim is backed up although nobody has chosen a schedule.
    ///
    /// Backups outlive their claim, so there are none of an ephemeral volume, or of a class whose data must vanish.
    pub(super) fn has_default_schedule(&self) -> bool {
        let is_ephemeral =
            self.claim.owner_references().iter().any(|owner| owner.kind == "Pod" && owner.controller == Some(true));
        let must_vanish = self.class_parameter(TRASH) == Some("false");
        self.has_location && self.chosen_interval().is_none() && !is_ephemeral && !must_vanish
    }

    fn class_parameter(&self, name: &str) -> Option<&str> {
        self.class.parameters.as_ref()?.get(name).map(String::as_str)
    }

    /// The interval as it was written, or the default one.
    pub(super) fn every(&self) -> &str {
        self.chosen_interval().unwrap_or(if self.has_default_schedule() { EVERY_DEFAULT } else { "off" })
    }

    pub(super) fn may_read_live(&self) -> bool {
        self.annotation(READ_LIVE) == Some("true")
    }

    /// Whether a new image gets a wrapper on a disk without reflinks: as its class says, or else if it has a schedule.
    pub(super) fn wants_wrapper(&self) -> bool {
        self.class_parameter(WRAP).map_or(self.every() != "off", |wrap| wrap == "true")
    }

    pub(super) fn interval(&self) -> Result<Option<Duration>, String> {
        parse_every(self.every()).map_err(|rule| format!("set {EVERY} to {rule}"))
    }

    pub(super) fn pause_seconds(&self, cause: Cause) -> Result<u32, String> {
        let default = match cause {
            Cause::Asked => PAUSE_DEFAULT,
            Cause::Default => UNASKED_PAUSE_DEFAULT,
        };
        let text = self.policy.max_pause.as_deref().or_else(|| self.annotation(MAX_PAUSE));
        text.map_or(Ok(default), parse_max_pause).map_err(|rule| format!("set {MAX_PAUSE} to {rule}"))
    }

    pub(super) fn keep(&self) -> Result<u32, String> {
        self.policy.keep.map_or_else(|| self.count(KEEP, KEEP_DEFAULT, 1), Ok)
    }

    pub(super) fn keep_daily(&self) -> Result<u32, String> {
        self.policy.keep_daily.map_or_else(|| self.count(KEEP_DAILY, KEEP_DAILY_DEFAULT, 0), Ok)
    }

    fn count(&self, name: &str, default: u32, least: u32) -> Result<u32, String> {
        let count = self.annotation(name).map_or(Some(default), |text| text.parse().ok());
        count
            .filter(|count| (least..=KEEP_MAX).contains(count))
            .ok_or_else(|| format!("set {name} to a number from {least} to {KEEP_MAX}"))
    }
}
