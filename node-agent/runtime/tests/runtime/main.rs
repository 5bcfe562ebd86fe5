//! Tests of the runtime and images with real processes, namespaces and cgroups. They need root. Each test has its own
//! temporary directory and root cgroup, and checks that it leaves nothing behind.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail like tests")]

mod advisories;
mod devices;
mod exec;
mod fence;
mod hangs;
mod harness;
mod images;
mod isolation;
mod life;
mod limits;
mod namespaces;
mod oci;
mod profiles;
mod resize;
mod restart;
mod untrusted;
mod users;
