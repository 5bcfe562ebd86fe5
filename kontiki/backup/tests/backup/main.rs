//! Backup locations and restic repositories, through the public interface.

mod locations;
mod restic;
