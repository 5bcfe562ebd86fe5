//! What masters, agents and `kontiki upgrade` share (docs/decisions/0086).
//!
//! The leader advances a [`plan`] in the store. Each master and agent asks for its order ([`follower`]), keeps the binaries in its own
//! directory ([`programs`]), and replaces itself with one of them ([`launcher`]). A [`rollout`] takes the same way for new
//! [`settings`], restarts and reboots.

pub mod follower;
pub mod launcher;
pub mod old_masters;
pub mod plan;
pub mod programs;
pub mod protocol;
pub mod rollout;
pub mod settings;
mod state;
pub mod summary;
