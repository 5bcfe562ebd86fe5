//! The group `policy`: evictions and disruption budgets.

pub mod v1;
