//! How a process reaches a cluster: through the etcd port, with a master's keys, or with a kubeconfig.

pub mod admin;
pub mod api_access;
pub mod backup_record;
pub mod backup_report;
pub mod cluster;
pub mod connection;
pub mod culprits;
pub mod etcd;
pub mod external_address;
pub mod k3s_switches;
pub mod kubeconfig;
pub mod leaving;
pub mod master_events;
pub mod objects;
pub mod operation;
pub mod output;
pub mod peers;
pub mod proxy_cache;
pub mod routes;
pub mod service_log;
pub mod service_report;
pub mod store_report;
pub mod target;
pub mod tolerance;
pub mod vip_record;
