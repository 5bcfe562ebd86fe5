//! `CronJob` v1beta1: a view of `batch/v1`, with the same defaults.

use crate::groups::batch::v1::cron_job as present;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind::removed(&present::KIND, "batch", "v1beta1", "v1.21", "v1.25");
