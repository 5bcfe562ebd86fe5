//! How much of its machine's memory a master may use.

use std::path::{Path, PathBuf};

use apimachinery::quantity::Quantity;

const MIB: u64 = 1 << 20;
/// The smallest budget.
pub const BUDGET_MIN: u64 = 128 * MIB;

/// The default of `--memory-budget`: half of the machine's first 2 GiB, and a quarter of the rest.
pub fn default_budget(machine_bytes: u64) -> u64 {
    let first = machine_bytes.min(2048 * MIB);
    // The kernel reports a slightly different size after each update of its own.
    let rounded = (first / 2 + (machine_bytes - first) / 4) / (16 * MIB) * (16 * MIB);
    rounded.max(BUDGET_MIN)
}

/// The files in a master's directory with the bytes that it wants, and with those that its node has reserved.
pub fn reservation_files(dir: &Path) -> [PathBuf; 2] {
    ["memory-wanted", "memory-reserved"].map(|name| dir.join(name))
}

/// Reads the value of `--memory-budget`.
pub fn parse_budget(text: &str) -> Result<u64, String> {
    let quantity = text.trim_suffix('B').parse::<Quantity>();
    let bytes = u64::try_from(quantity.map_err(|_| "write it like 512MiB or 2GiB")?.value()).ok();
    let too_small = || format!("a master needs at least {}MiB; write it like 512MiB or 2GiB", BUDGET_MIN / MIB);
    bytes.filter(|bytes| *bytes >= BUDGET_MIN).ok_or_else(too_small)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_machine_gives_its_master_a_smaller_share() {
        let budgets = [0, 512, 1000, 2048, 8192].map(|machine| default_budget(machine * MIB) / MIB);
        assert_eq!(budgets, [128, 256, 496, 1024, 2560]);
    }

    #[test]
    fn a_budget_is_read_with_its_unit() {
        assert_eq!(["0.5GiB", "512Mi", "536870912"].map(parse_budget), [0; 3].map(|_| Ok(512 * MIB)));
        for text in ["", "512", "512m", "-1Gi", "50%"] {
            assert!(parse_budget(text).unwrap_err().contains("write it like"), "{text}");
        }
    }
}
