//! Keeps the proxy variables of the shell that ran `install` for the services, which do not inherit them from it.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Result, ensure};
use kontiki_host::files;

/// The units name it as an `EnvironmentFile`.
pub(super) const PATH: &str = "/etc/kontiki/proxy.env";
const NAMES: [&str; 4] = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"];

/// Values by variable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Proxies(pub(super) BTreeMap<String, String>);

impl Proxies {
    pub(super) fn stored() -> Self {
        let text = fs::read_to_string(PATH).unwrap_or_default();
        let pairs = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
        Self(pairs.map(|(name, value)| (name.to_owned(), value.trim_matches('\'').to_owned())).collect())
    }

    /// A variable that is set, in either case, replaces the stored one, and an empty one removes it.
    pub(super) fn with(mut self, variable: impl Fn(&str) -> Option<String>) -> Result<Self> {
        for name in NAMES {
            let spellings = [name.to_owned(), name.to_lowercase()];
            if spellings.iter().all(|name| variable(name).is_none()) {
                continue;
            }
            for name in spellings {
                self.0.remove(&name);
                let Some(value) = variable(&name).filter(|value| !value.is_empty()) else { continue };
                ensure!(
                    !value.contains(|it: char| it == '\'' || it.is_control()),
                    "{name} has a single quote or a control character: percent-encode it"
                );
                self.0.insert(name, value);
            }
        }
        Ok(self)
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.0.iter().map(|(name, value)| format!("{name}='{value}'\n")).collect()
    }

    /// Only root may read the file: a URL can hold a password.
    pub(super) fn store(&self) -> Result<()> {
        if self.0.is_empty() {
            files::remove_durably(Path::new(PATH))
        } else {
            super::write(PATH, &self.lines().concat(), 0o600)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_stays_until_it_is_replaced_or_emptied() {
        let set = |proxies: Proxies, name: &str, value: &str| proxies.with(|it| (it == name).then(|| value.to_owned()));
        let both = set(set(Proxies::default(), "https_proxy", "http://a").unwrap(), "NO_PROXY", "b").unwrap();
        assert_eq!(both.lines().concat(), "NO_PROXY='b'\nhttps_proxy='http://a'\n");
        assert_eq!(set(both.clone(), "HTTPS_PROXY", "").unwrap().lines().concat(), "NO_PROXY='b'\n");
        assert!(set(both, "NO_PROXY", "b'\nPATH='").is_err());
    }
}
