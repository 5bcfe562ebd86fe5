//! Older versions of kinds, and the warnings about them.

use super::Kind;

/// Why a kind should no longer be used.
#[derive(Clone, Copy, Debug)]
pub enum Deprecation {
    /// The whole warning.
    Text(&'static str),
    /// It is the beta of a kind that is stable by now.
    Beta,
    /// Kubernetes no longer serves it.
    Removed {
        /// The release that deprecated it.
        since: &'static str,
        /// The first release without it.
        gone: &'static str,
    },
}

impl Kind {
    /// An older name of a kind, with its shape and its rules, so that old manifests apply. It has neither short names nor
    /// categories: a command that names no group means the present one.
    pub const fn view(present: &'static Self, group: &'static str, version: &'static str) -> Self {
        Self { group, version, stored_as: Some(present), short_names: &[], categories: &[], ..*present }
    }

    /// The beta of a kind that is stable by now: a view in the same group, which is not served unless it is switched on.
    pub const fn preview(present: &'static Self, version: &'static str) -> Self {
        let deprecation = Some(Deprecation::Beta);
        Self { served_by_default: false, deprecation, ..Self::view(present, present.group, version) }
    }

    /// A view under a name that Kubernetes deprecated in the release `since`, and has not served from the release `gone` on.
    pub const fn removed(
        present: &'static Self,
        group: &'static str,
        version: &'static str,
        since: &'static str,
        gone: &'static str,
    ) -> Self {
        Self { deprecation: Some(Deprecation::Removed { since, gone }), ..Self::view(present, group, version) }
    }

    /// The warning that is sent with every response about a deprecated kind.
    pub fn deprecation_warning(&self) -> Option<String> {
        let releases = match self.deprecation? {
            Deprecation::Text(text) => return Some(text.to_owned()),
            Deprecation::Beta => String::new(),
            Deprecation::Removed { since, gone } => format!(" in {since}+, unavailable in {gone}+ of Kubernetes"),
        };
        Some(format!("{self:?} is deprecated{releases}; use {:?}", self.stored_as?))
    }
}
