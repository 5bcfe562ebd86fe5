//! The group `rbac.authorization.k8s.io`: role-based access control.

pub mod v1;
