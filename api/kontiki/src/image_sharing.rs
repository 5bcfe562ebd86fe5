//! The protocol by which nodes share images.
//!
//! A node sends a [`Survey`] to a master. The master puts the [`Question`] to other nodes, and the [`Claim`] to the one that
//! coordinates this digest. The node then sends a [`Want`] for each part, straight to a holder or through a master.
//!
//! A node gets only the repositories that its pods name. A master checks that, and a holder asks one about each [`Reader`].
//!
//! Every request is a POST of JSON, so that the right to `get nodes/proxy` does not reach these routes. Unknown fields are
//! skipped.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// On a master, for nodes: [`Survey`] to [`Findings`].
pub const SURVEY_PATH: &str = "/kontiki/v1/images/survey";
/// On a master, for nodes, followed by a node's name: its [`CONTENT_PATH`].
pub const RELAY_PATH: &str = "/kontiki/v1/images/relay/";
/// On a master, for nodes: [`Reader`] to whether it may read.
pub const ACCESS_PATH: &str = "/kontiki/v1/images/access";
/// What the paths on a node begin with.
pub const PATH_PREFIX: &str = "/images/";
/// On a node, for masters: [`Question`] to [`Answer`].
pub const QUESTION_PATH: &str = "/images/question";
/// On a node, for masters: [`Claim`] to the names of the leaders.
pub const CLAIM_PATH: &str = "/images/claim";
/// On a node, for masters and nodes: [`Want`] to the part (200), to "later" (202) or to "absent" (404).
pub const CONTENT_PATH: &str = "/images/content";
/// The header of a 202 that says that the leader is slow.
pub const SLOW_HEADER: &str = "kontiki-slow";
/// The port of those routes.
pub const NODE_PORT: u16 = 10250;
/// The longest request, [`Answer`] or list of leaders.
pub const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// The most [`Survey::fingerprints`].
pub const FINGERPRINTS_MAX: usize = 16;
/// The most nodes that pull one image from its registry for the others.
pub const LEADERS_MAX: usize = 2;

/// What a node wants to know of the others.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Survey {
    /// For each node.
    pub question: Question,
    /// The image's repository. In a large cluster, the nodes whose status lists it are asked first.
    pub repository: String,
    /// Nodes that are not to be asked.
    pub skip: Vec<String>,
    /// The asker is ready to pull the image for all.
    pub claim: Option<Claim>,
    /// Those of the pod's pull secrets. They stay with the master.
    pub fingerprints: Vec<String>,
}

/// What a master asks a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Question {
    /// Which image it has under this reference.
    Name(String),
    /// Which of these it can send.
    Parts {
        /// As in [`Want::repository`].
        repository: String,
        /// Whole images by the digest of their manifest or configuration, and layers by their chain.
        parts: Vec<String>,
    },
}

/// What a node has.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Answer {
    /// Positions in [`Question::Parts`].
    pub parts: Vec<usize>,
    /// The image of [`Question::Name`], if the node can send all of it.
    pub offer: Option<Offer>,
    /// The node has pulled that name from a registry, so no import may stand in for it.
    pub has_pulled: bool,
    /// The node has imported that name and its archive is gone, so copies on other nodes do not count either.
    pub is_withdrawn: bool,
    /// An archive that may have the name is being imported: ask again.
    pub is_importing: bool,
    /// Those of the secrets that gave access to a private image. The master removes all that the asker has not shown.
    pub fingerprints: Vec<String>,
}

/// What a name stands for on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Offer {
    /// An image from a registry.
    Pulled {
        /// Of its manifest or index.
        digest: String,
        /// It is not known to be open to all. Pods with one of [`Answer::fingerprints`] may use it.
        is_private: bool,
        /// A node's own credentials gave access, so nodes that have some for its registry may use it too.
        is_for_nodes: bool,
    },
    /// An image from an archive, on this node or another.
    Imported {
        /// The digest of its configuration.
        id: String,
        /// When the archive was put in place, in nanoseconds since 1970.
        time: i64,
        /// It came from another node.
        is_copy: bool,
    },
}

/// A node's offer to pull an image from its registry, and the way to learn who does.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    /// The image's repository.
    pub repository: String,
    /// Of the image's manifest or index.
    pub digest: String,
    /// The asker's name, which the master fills in.
    pub node: String,
    /// Nodes that have failed the asker, and are to lead no longer.
    pub failed: Vec<String>,
    /// The leader is slow, so a second one may join it.
    pub is_slow: bool,
}

/// What a master has found out.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Findings {
    /// In the order in which to try the nodes.
    pub answers: Vec<(Peer, Answer)>,
    /// Nodes that gave no answer in time.
    pub silent: Vec<String>,
    /// The nodes that pull the image for all. Empty if the asker is to.
    pub leaders: Vec<Peer>,
}

/// Another node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The name of its Node.
    pub name: String,
    /// Where the asker may reach it; `None` if only a master does.
    pub address: Option<IpAddr>,
    /// Where to try if that leads nowhere.
    pub alternative: Option<IpAddr>,
}

/// A request for one part of an image.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Want {
    /// What it is.
    pub kind: Kind,
    /// The digest of a blob, or the chain of a layer.
    pub digest: String,
    /// The digest that names the image. While the holder pulls that, a part that it lacks is yet to come.
    pub image: String,
    /// The repository that the asker's pod has named. Other repositories' parts are sent only if their image is public.
    pub repository: String,
}

/// A node that wants the parts of a repository.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reader {
    /// The name in its certificate.
    pub node: String,
    /// As in [`Want::repository`].
    pub repository: String,
}

/// The kinds of parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// A manifest, an index or a configuration, sent as it is.
    Blob,
    /// A layer's tar stream, sent with zstd.
    Layer,
}
