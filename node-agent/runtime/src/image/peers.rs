//! How a node reaches the others for images. [`kontiki_api::image_sharing`] has the protocol.

use std::{fmt::Debug, io};

use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use kontiki_api::image_sharing::{Findings, Peer, Survey, Want};

/// How a node reaches the others. Errors are for the log.
pub trait Peers: Debug + Send + Sync {
    /// Asks a master. It fails at once while none responds.
    fn survey<'a>(&'a self, survey: &'a Survey) -> BoxFuture<'a, Result<Findings, String>>;

    /// Asks a node for a part. If its address leads nowhere, that is removed.
    fn fetch<'a>(&'a self, peer: &'a mut Peer, want: &'a Want) -> BoxFuture<'a, Result<Content, String>>;
}

/// The response to a [`Want`].
pub enum Content {
    /// The part, not verified.
    Pieces(BoxStream<'static, io::Result<Bytes>>),
    /// The holder is still pulling it, or is sending to others.
    Later {
        /// Its own pull makes little progress.
        is_slow: bool,
    },
    /// The holder does not have it.
    Absent,
}
