//! Version v1beta1 of the group, for old manifests.

pub mod cron_job;
