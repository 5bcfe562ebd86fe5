//! Downloads a layer from a registry into a file, and continues where an earlier connection or attempt has ended.
//!
//! The digest covers all of the file, so no registry has to be trusted with what it sends for a range.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use http::{Method, StatusCode, header};
use reqwest::Response;
use ring::digest::{Context, SHA256};
use tokio::io::{AsyncSeekExt, AsyncWriteExt, BufWriter};

use super::{
    client::{Client, Failure},
    digest::Digest,
    manifest::Descriptor,
    neighbours::Neighbours,
    registry::Report,
    retry::Retries,
    room::Room,
};

/// Each write to the file is a trip to another thread. This much is lost at most when the agent is killed.
const BUFFER: usize = 256 << 10;

/// The download of one layer.
pub(super) struct Download<'a> {
    pub(super) client: &'a Client<'a>,
    pub(super) layer: &'a Descriptor,
    pub(super) report: &'a Report,
    pub(super) neighbours: Option<&'a Neighbours<'a>>,
}

/// What there is of a layer.
struct Partial {
    file: BufWriter<tokio::fs::File>,
    hash: Context,
    length: u64,
    room: Room,
}

/// Why a response has not completed a layer.
enum Break {
    Registry(Failure),
    /// The bytes so far are not the beginning of the layer.
    Content(String),
    Disk(io::Error),
}

impl From<Failure> for Break {
    fn from(failure: Failure) -> Self {
        Self::Registry(failure)
    }
}

impl From<io::Error> for Break {
    fn from(error: io::Error) -> Self {
        Self::Disk(error)
    }
}

impl Partial {
    async fn open(path: &Path) -> io::Result<Self> {
        let (room, path) = (Room::at(path), path.to_owned());
        let open = move || {
            let mut file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
            let (mut hash, mut length, mut buffer) = (Context::new(&SHA256), 0, vec![0; BUFFER]);
            while let read @ 1.. = file.read(&mut buffer)? {
                hash.update(&buffer[..read]);
                length += read as u64;
            }
            Ok(Self { file: BufWriter::with_capacity(BUFFER, file.into()), hash, length, room })
        };
        tokio::task::spawn_blocking(open).await?
    }

    async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.room.take(bytes.len() as u64)?;
        self.hash.update(bytes);
        self.length += bytes.len() as u64;
        self.file.write_all(bytes).await
    }

    async fn clear(&mut self) -> io::Result<()> {
        (self.hash, self.length) = (Context::new(&SHA256), 0);
        self.file.rewind().await?;
        self.file.get_ref().set_len(0).await
    }
}

impl Download<'_> {
    /// Leaves the verified layer at `path`. After a failure, the file has what is worth continuing.
    pub(super) async fn to(&self, path: &Path, retries: Retries<'_>) -> Result<(), Failure> {
        let message = match self.complete(path, retries).await {
            Ok(()) => return Ok(()),
            Err(Break::Registry(failure)) => {
                return Err(Failure {
                    message: format!("layer {}: {}", self.layer.digest, failure.message),
                    ..failure
                });
            }
            Err(Break::Content(why)) => format!("layer {}: {why}", self.layer.digest),
            Err(Break::Disk(error)) => format!("cannot store layer {}: {error}", self.layer.digest),
        };
        drop(tokio::fs::remove_file(path).await);
        Err(message.into())
    }

    async fn complete(&self, path: &Path, mut retries: Retries<'_>) -> Result<(), Break> {
        let (mut partial, mut has_started_over) = (Partial::open(path).await?, false);
        self.report.gained(partial.length);
        loop {
            let before = partial.length;
            let is_whole = before > 0 && before >= self.layer.size;
            let result = if is_whole { self.verify(&partial) } else { self.receive(&mut partial).await };
            partial.file.flush().await?;
            match result {
                // The fault may be in what another endpoint has sent, or in what a power loss has left.
                Err(Break::Content(why)) if before > 0 && !has_started_over => {
                    tracing::info!(layer = %self.layer.digest, why, "a continued download starts over");
                    has_started_over = true;
                    self.report.lost(partial.length);
                    partial.clear().await?;
                }
                Err(Break::Registry(failure)) => {
                    if partial.length > before {
                        retries.advanced();
                    }
                    retries.pause(failure).await?;
                }
                result => return result,
            }
        }
    }

    /// Asks for the rest of the layer.
    async fn receive(&self, partial: &mut Partial) -> Result<(), Break> {
        let (size, before) = (self.layer.size, partial.length);
        let response = self.client.request(Method::GET, &format!("blobs/{}", self.layer.digest), before).await?;
        if response.status() == StatusCode::RANGE_NOT_SATISFIABLE {
            return Err(Break::Content(format!("the registry has nothing from byte {before} on")));
        }
        let mut response = self.client.successful(response).await?;
        let mut known = before - start_of(&response, before, size).map_err(Failure::from)?;
        let ignores_range = known > 0;
        let failure = loop {
            let chunk = match self.client.chunk(&mut response).await {
                Ok(Some(chunk)) => chunk,
                Ok(None) => break Failure::passing("the response has ended early".to_owned()),
                Err(failure) => break failure,
            };
            if let Some(neighbours) = self.neighbours {
                neighbours.underway.received(chunk.len());
            }
            let new = chunk.get(usize::try_from(known).unwrap_or(usize::MAX)..).unwrap_or_default();
            known -= (chunk.len() - new.len()) as u64;
            if partial.length + new.len() as u64 > size {
                return Err(Break::Content(format!("it is longer than the {size} bytes in the manifest")));
            }
            partial.append(new).await?;
            self.report.gained(new.len() as u64);
        };
        if partial.length == size {
            self.verify(partial)
        } else if ignores_range && partial.length == before {
            // Each further try would cost the same bytes again.
            let fix =
                "the registry ignores Range requests, so the download cannot continue: use a mirror that has them";
            Err(Failure::from(format!("{} after {before} bytes; {fix}", failure.message)).into())
        } else {
            Err(failure.into())
        }
    }

    fn verify(&self, partial: &Partial) -> Result<(), Break> {
        match Digest::finished(partial.hash.clone().finish()) {
            found if found == self.layer.digest => Ok(()),
            found => Err(Break::Content(format!("digest mismatch: the registry sent {found}"))),
        }
    }
}

/// Where in a layer of `size` bytes the response begins, which is not after `asked`.
fn start_of(response: &Response, asked: u64, size: u64) -> Result<u64, String> {
    let (start, total) = if response.status() == StatusCode::PARTIAL_CONTENT {
        let range = response.headers().get(header::CONTENT_RANGE).and_then(|value| content_range(value.to_str().ok()?));
        let wrong = || format!("the registry did not send the range from byte {asked} on");
        range.filter(|(start, _)| *start <= asked).ok_or_else(wrong)?
    } else {
        (0, response.content_length())
    };
    // Such as the page of a captive portal, which must not cost what has arrived so far.
    match total.filter(|total| *total != size) {
        Some(total) => Err(format!("the registry sent {total} bytes, and the manifest names {size}")),
        None => Ok(start),
    }
}

/// The first byte and the total of `bytes FIRST-LAST/TOTAL`.
fn content_range(text: &str) -> Option<(u64, Option<u64>)> {
    let (first, rest) = text.strip_prefix("bytes ")?.split_once('-')?;
    Some((first.trim().parse().ok()?, rest.split_once('/')?.1.parse().ok()))
}
