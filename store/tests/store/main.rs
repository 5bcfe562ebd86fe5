//! The store as its users see it: real sockets, real disks, mutual TLS, members in one process.

#![allow(clippy::unwrap_used, clippy::cast_possible_truncation, reason = "what fails in a helper fails its test")]

mod cluster;
mod damage;
mod differential;
mod etcd_crate;
mod etcd_issues;
mod etcdctl;
mod example;
mod failover;
mod formats;
mod framing;
mod kube_apiserver;
mod membership;
mod power_loss;
mod recipes;
mod refusals;
mod scripts;
mod sessions;
mod single;
mod snapshots;
mod space;
mod target;
mod watching;
