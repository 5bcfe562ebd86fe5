//! The one list of a cluster's problems, for `kontiki status`, `doctor`, `why`, the dashboard, and the leader's reports.
//!
//! All get it from [`survey`], so they cannot disagree. The analysis of the objects lives in `kontiki-inspect`, which depends
//! on this crate; the callers therefore pass it in. **A check that could not look is listed as such, and never counts as passed.**

mod backups;
mod demotions;
pub mod encryption;
pub mod hosts;
pub mod list;
pub mod masters;
mod memory_budget;
pub mod nodes;
pub mod notice;
mod notices;
pub mod pod_traffic;
pub mod survey;
mod upgrade;
