//! Which platforms this node runs, in containerd's order of preference.

use std::fmt;

use serde::Deserialize;

use super::client::excerpt;

/// As an index or a configuration states it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Platform {
    pub(super) os: String,
    pub(super) architecture: String,
    pub(super) variant: String,
}

/// This node's architecture as Go names it, and so as images and node selectors do.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

impl Platform {
    pub(super) fn is_linux(&self) -> bool {
        self.os.is_empty() || self.os.eq_ignore_ascii_case("linux")
    }

    /// Zero for the best that a node of the architecture `own` runs, and `None` if it cannot run it. Variants above the
    /// baseline need instructions that the CPU may lack.
    pub(super) fn rank(&self, own: &str) -> Option<usize> {
        let (architecture, variant) = (self.architecture.to_lowercase(), self.variant.to_lowercase());
        let rank = match (own, architecture.as_str(), variant.trim_prefix('v')) {
            ("amd64", "amd64" | "x86_64" | "x86-64", "" | "1") => 0,
            ("amd64", "386" | "i386", _) => 1,
            ("arm64", "arm64" | "aarch64", "" | "8" | "8.0") => 0,
            ("arm64", "arm", "8") => 1,
            ("arm64", "arm", "" | "7") | ("arm64", "armhf", _) => 2,
            ("arm64", "arm", "6") | ("arm64", "armel", _) => 3,
            ("arm64", "arm", "5") => 4,
            (own, architecture, "") if own == architecture => 0,
            _ => return None,
        };
        self.is_linux().then_some(rank)
    }

    /// Fails if a configuration with this platform is for other nodes. What it leaves out counts as this node's.
    pub(super) fn check(&self) -> Result<(), String> {
        let baseline = Self { variant: String::new(), ..self.clone() };
        if self.is_linux() && (self.architecture.is_empty() || baseline.rank(architecture()).is_some()) {
            return Ok(());
        }
        Err(format!("it is for {}, this node is linux/{}", excerpt(&self.to_string()), architecture()))
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("{}/{}/{}", self.os, self.architecture, self.variant).trim_matches('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn platform(text: &str) -> Platform {
        let mut words = text.split('/').map(str::to_owned);
        let mut next = || words.next().unwrap_or_default();
        Platform { os: next(), architecture: next(), variant: next() }
    }

    #[test]
    fn a_node_prefers_its_baseline_and_falls_back_to_32_bits() {
        let ranks = |own: &str, all: &str| Vec::from_iter(all.split(' ').map(|one| platform(one).rank(own)));
        assert_eq!(ranks("amd64", "linux/amd64 Linux/X86_64 linux/amd64/v1 linux/386"), [0, 0, 0, 1].map(Some));
        assert_eq!(ranks("amd64", "linux/amd64/v3 windows/amd64 linux/arm64 unknown/unknown"), [None; 4]);
        let arm = "linux/aarch64 linux/arm64/v8 linux/arm/v8 linux/arm/v7 linux/arm linux/arm/v6 linux/arm/v5";
        assert_eq!(ranks("arm64", arm), [0, 0, 1, 2, 2, 3, 4].map(Some));
        assert_eq!(ranks("arm64", "linux/arm64/v9 linux/386"), [None; 2]);
        assert_eq!(ranks("riscv64", "linux/riscv64 linux/386"), [Some(0), None]);
    }

    #[test]
    fn a_configuration_for_other_nodes_is_refused_by_name() {
        let error = platform("windows/amd64").check().unwrap_err();
        assert!(error.contains("windows/amd64") && platform("linux/s390x").check().is_err(), "{error}");
        assert!(platform("").check().is_ok() && platform(&format!("linux/{}/v3", architecture())).check().is_ok());
    }
}
