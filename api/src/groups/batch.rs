//! The group `batch`: Jobs and CronJobs.

pub mod v1;
pub mod v1beta1;
