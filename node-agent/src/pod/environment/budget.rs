//! Limits on what references can make of a small pod: forty variables that double each other are a terabyte.

use crate::pod::ConfigError;

/// Twice what Linux passes to a program by default, since a variable that is overridden counts too.
const PROCESS_BYTES_MAX: usize = 4 << 20;
/// The containers of a pod have equal shares of this.
const POD_BYTES_MAX: usize = 32 << 20;
const SOURCES_BYTES_MAX: usize = 16 << 20;
const PATH_BYTES_MAX: usize = 4096;
/// What a variable or an argument costs besides its text.
const ITEM_BYTES: usize = 32;
/// More variables than this fit into no budget.
pub(crate) const VARIABLES_MAX: usize = PROCESS_BYTES_MAX / ITEM_BYTES;

/// Counts bytes up to a limit.
#[derive(Debug)]
pub(crate) struct Budget {
    used: usize,
    limit: usize,
    what: &'static str,
    fix: &'static str,
}

impl Budget {
    /// For one process in a pod of so many containers.
    pub(crate) fn of_process(containers: usize) -> Self {
        Self {
            used: 0,
            limit: (POD_BYTES_MAX / containers.max(1)).min(PROCESS_BYTES_MAX),
            what: "the expanded variables, command and arguments",
            fix: "mount large values as files, or set enableServiceLinks to false",
        }
    }

    /// For everything that one container's variables are read from.
    pub(crate) fn of_sources() -> Self {
        let what = "the ConfigMaps, Secrets and files that the variables refer to";
        Self { used: 0, limit: SOURCES_BYTES_MAX, what, fix: "move the variables to smaller ones" }
    }

    pub(super) fn of_path() -> Self {
        Self { used: 0, limit: PATH_BYTES_MAX, what: "the values in a subPathExpr", fix: "use shorter ones" }
    }

    /// Counts a variable, an argument or an object with so many bytes of text.
    pub(crate) fn take_item(&mut self, bytes: usize) -> Result<(), ConfigError> {
        self.used += bytes + ITEM_BYTES;
        self.check(0)
    }

    /// Whether so many more bytes would fit.
    pub(super) fn check(&self, bytes: usize) -> Result<(), ConfigError> {
        if self.used + bytes <= self.limit {
            return Ok(());
        }
        Err(ConfigError(format!("{} exceed {} KiB: {}", self.what, self.limit >> 10, self.fix)))
    }
}
