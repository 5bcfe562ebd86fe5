//! A node's private keys and what it last knew of the cluster, on its disk, for a start without a master.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use kontiki_api::node_network::{Key, Setting};
use linux::files;
use node_agent_wireguard::config::PrivateKey;
use serde::{Deserialize, Serialize};

use super::layout;
use crate::record;

const FILE: &str = "wireguard.json";
const FORMAT: u32 = 6;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stored {
    format: u32,
    pub(super) setting: Setting,
    /// At most one in each slot.
    keys: Vec<OwnKey>,
    /// The ranges that the masters take pod CIDRs from.
    #[serde(default)]
    pub(super) ranges: Vec<String>,
    /// The nodes that an agent up to 0.5 has reached across NAT. It sent clear traffic to all others.
    #[serde(default)]
    pub(super) reached: BTreeSet<String>,
    /// The nodes that get clear traffic until their tunnel works: see [`super::exposure`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) exposed: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct OwnKey {
    generation: u64,
    private: PrivateKey,
}

impl Default for Stored {
    fn default() -> Self {
        Self {
            format: FORMAT,
            setting: Setting::default(),
            keys: Vec::new(),
            ranges: Vec::new(),
            reached: BTreeSet::new(),
            exposed: BTreeSet::new(),
        }
    }
}

impl Stored {
    /// `None` if there is no file.
    pub(super) fn load(state_dir: &Path) -> io::Result<Option<Self>> {
        let path = state_dir.join(FILE);
        let Some(bytes) = files::read_if_present(&path)? else { return Ok(None) };
        let fix = "remove it, and the node makes new keys";
        record::decode(&path, &bytes, |stored: &Self| stored.format == FORMAT, fix).map(Some)
    }

    pub(super) fn save(&self, state_dir: &Path) -> io::Result<()> {
        files::write_durably(&state_dir.join(FILE), &state_dir.join(format!("{FILE}.tmp")), &serde_json::to_vec(self)?)
    }

    pub(super) fn private(&self, slot: u8) -> Option<&PrivateKey> {
        self.keys.iter().find(|key| layout::slot(key.generation) == slot).map(|key| &key.private)
    }

    pub(super) fn public(&self) -> Vec<Key> {
        self.keys.iter().map(|key| Key { generation: key.generation, public: key.private.public() }).collect()
    }

    /// The slot of the setting's generation.
    pub(super) fn slot(&self) -> u8 {
        layout::slot(self.setting.key_generation)
    }

    /// Makes the key of the setting's generation. One of a later generation, as after a restore of the cluster, will do.
    pub(super) fn ensure_key(&mut self) -> io::Result<()> {
        let (generation, slot) = (self.setting.key_generation, self.slot());
        self.keys.retain(|key| layout::slot(key.generation) != slot || key.generation >= generation);
        match self.keys.iter_mut().find(|key| layout::slot(key.generation) == slot) {
            Some(key) => key.generation = generation,
            None => self.keys.push(OwnKey { generation, private: PrivateKey::generate()? }),
        }
        Ok(())
    }

    /// Drops all keys but that of this slot.
    pub(super) fn keep_only(&mut self, slot: Option<u8>) {
        self.keys.retain(|key| Some(layout::slot(key.generation)) == slot);
    }
}

/// Removes the keys in this [`crate::network::Settings::state_dir`], so that the next agent makes new ones.
pub fn forget_keys(state_dir: &Path) -> io::Result<()> {
    files::remove_all(&state_dir.join(FILE))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kontiki_api::node_network::Encryption;
    use testing::fixtures::{Release, assert_kept};

    use super::*;

    #[test]
    fn a_released_file_gives_the_key_that_its_node_published() {
        for release in Release::WITH_NUMBERED_FORMATS {
            let stored = Stored::load(&release.dir()).unwrap().unwrap();
            assert_kept(&release.json(FILE), &serde_json::to_value(&stored).unwrap());
            let published = fs::read_to_string(release.dir().join("wireguard.pub")).unwrap();
            assert_eq!(stored.public()[0].public.to_string(), published.trim());
        }
    }

    #[test]
    fn a_file_of_format_6_opens_and_a_later_one_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let text = include_str!("../../../../../testing/fixtures/format-6/wireguard.json");
        fs::write(dir.path().join(FILE), text).unwrap();
        let stored = Stored::load(dir.path()).unwrap().unwrap();
        assert_eq!(stored.setting, Setting { encryption: Encryption::Always, key_generation: 1 });
        // Alice's key of RFC 7748, section 6.1.
        assert_eq!(stored.public()[0].public.to_string(), "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=");
        fs::write(dir.path().join(FILE), text.replace(r#""format":6"#, r#""format":99"#)).unwrap();
        assert!(Stored::load(dir.path()).unwrap_err().to_string().contains(FILE));
    }

    #[test]
    fn a_file_with_the_nodes_that_have_yet_to_switch_opens() {
        let stored = Stored::load(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../testing/fixtures/format-34")));
        assert_eq!(stored.unwrap().unwrap().exposed, BTreeSet::from(["w2".to_owned()]));
    }

    #[test]
    fn a_key_is_replaced_only_by_a_later_generation() {
        let mut stored = Stored::default();
        let mut at = |generation| {
            stored.setting.key_generation = generation;
            stored.ensure_key().unwrap();
            stored.public().into_iter().find(|key| key.generation == generation).unwrap().public
        };
        let (first, second, third) = (at(0), at(1), at(2));
        assert!(first != second && first != third);
        assert_eq!((at(1), at(0)), (second, third));
    }
}
