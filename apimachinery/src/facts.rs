//! Facts that a guard and its consumer both derive from an object, such as the class of a claim.
//!
//! If admission and a controller compute such a fact differently, a tenant can show one value to the guard and have another acted
//! on. So each fact has one function here. Guards read views and consumers often read k8s-openapi's structs, so most functions
//! take plain values.

pub mod class;
pub mod pod;
pub mod resources;
pub mod security;
pub mod service;
