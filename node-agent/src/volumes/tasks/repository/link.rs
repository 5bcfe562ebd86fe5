//! Requests for the files of one repository, over a link that may be slow or break. A request is repeated until it succeeds, and
//! a download goes on where it has stopped.

use std::time::{Duration, Instant};

use apimachinery::back_off::BackOff;
use apimachinery::view::{View as _, meta::v1::Status};
use bytes::Bytes;
use client::balancer::Bulk;
use http::{Method, StatusCode, header};
use http_body_util::BodyExt as _;
use kontiki_api::activity::Activity;
use kontiki_api::repository::{ROUTE, Repository};
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use crate::volumes::tasks::attempt::Report;

/// restic's packs have 8 MiB, and those of 0.2.0 have 16.
pub(super) const FILE_BYTES_MAX: usize = 64 << 20;
/// The time without a byte of a response after which the link counts as broken.
const STALL: Duration = Duration::from_secs(90);
/// Before it responds, a master may wait for a turn, and for the backups' location.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// Only the master sees whether an upload moves, and it ends one that does not. This is for a master that hangs.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);
/// After an outage of this length the attempt fails, which is loud. The next one resumes it.
pub(super) const OUTAGE_MAX: Duration = Duration::from_secs(1800);
/// A master may not have seen the task yet.
const REFUSAL_MAX: Duration = Duration::from_secs(2);
const PAUSE: BackOff = BackOff::millis(250, 8000);

/// Why a request has failed.
#[derive(Debug)]
pub(super) struct Failure {
    /// `None` if no master has responded in full.
    pub(super) status: Option<StatusCode>,
    pub(super) message: String,
}

impl Failure {
    fn broken(message: impl Into<String>) -> Self {
        Self { status: None, message: message.into() }
    }

    fn is_refusal(&self) -> bool {
        let passing = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];
        self.status.is_some_and(|status| status.is_client_error() && !passing.contains(&status))
    }
}

/// A part of a file: its first byte, and its last unless it reaches to the end.
pub(super) type Range = (u64, Option<u64>);

/// A file in one of the repository's directories.
#[derive(Deserialize)]
pub(super) struct File {
    pub(super) name: String,
    pub(super) size: u64,
}

type Response = http::Response<kube::client::Body>;

/// Paths are those of restic's REST protocol, and `None` is the result for a file that does not exist.
#[derive(Clone)]
pub(super) struct Link {
    client: kube::Client,
    prefix: String,
    report: Report,
    /// How long a request is repeated without any progress.
    pub(super) patience: Duration,
}

/// The failures of one request in a row.
struct Outage {
    since: Option<Instant>,
    pause: Duration,
}

impl Outage {
    const NONE: Self = Self { since: None, pause: PAUSE.first };

    /// Returns when the request is to be repeated.
    async fn wait(&mut self, link: &Link, failure: Failure) -> Result<(), Failure> {
        let patience = if failure.is_refusal() { REFUSAL_MAX } else { link.patience };
        let is_unknown_route = failure.status == Some(StatusCode::BAD_REQUEST);
        if is_unknown_route || self.since.get_or_insert_with(Instant::now).elapsed() >= patience {
            return Err(failure);
        }
        let obstacle = format!("the backups' location: {:.300}", failure.message);
        link.report.set_obstacle(Some(Activity::Blocked(&obstacle)));
        sleep(self.pause).await;
        self.pause = PAUSE.next(self.pause);
        Ok(())
    }
}

impl Link {
    pub(super) fn new(client: kube::Client, repository: &Repository, report: Report) -> Self {
        Self { client, prefix: format!("{ROUTE}{repository}/"), report, patience: OUTAGE_MAX }
    }

    async fn once(
        &self,
        method: Method,
        path: &str,
        range: Option<Range>,
        body: Bytes,
    ) -> Result<Option<Response>, Failure> {
        let mut request = http::Request::builder().method(method).uri([&self.prefix, path].concat()).extension(Bulk);
        if let Some((first, last)) = range {
            let last = last.map_or_else(String::new, |last| last.to_string());
            request = request.header(header::RANGE, format!("bytes={first}-{last}"));
        }
        let limit = if body.is_empty() { RESPONSE_TIMEOUT } else { UPLOAD_TIMEOUT };
        let request = request.body(body.into()).map_err(|error| Failure::broken(error.to_string()))?;
        let sent = timeout(limit, self.client.send(request)).await;
        let response = sent
            .map_err(|_| Failure::broken("the masters do not respond"))?
            .map_err(|error| Failure::broken(format!("cannot reach the masters: {error}")))?;
        let status = response.status();
        if status.is_success() {
            return Ok(Some(response));
        }
        let body = timeout(STALL, response.into_body().collect()).await.ok().and_then(Result::ok);
        let said: serde_json::Value = serde_json::from_slice(&body.unwrap_or_default().to_bytes()).unwrap_or_default();
        match Some(Status::of(&said).message()).filter(|message| !message.is_empty()) {
            // With a message, it is the bucket or the route that is missing.
            None if status == StatusCode::NOT_FOUND => Ok(None),
            message => {
                let message = message.map_or_else(|| format!("a master responds {status}"), str::to_owned);
                Err(Failure { status: Some(status), message })
            }
        }
    }

    async fn repeat(&self, method: Method, path: &str) -> Result<Option<Response>, Failure> {
        let mut outage = Outage::NONE;
        loop {
            match self.once(method.clone(), path, None, Bytes::new()).await {
                Ok(response) => break Ok(response).inspect(|_| self.report.set_obstacle(None)),
                Err(failure) => outage.wait(self, failure).await?,
            }
        }
    }

    pub(super) async fn size(&self, path: &str) -> Result<Option<u64>, Failure> {
        Ok(self.repeat(Method::HEAD, path).await?.as_ref().map(length))
    }

    pub(super) async fn delete(&self, path: &str) -> Result<(), Failure> {
        self.repeat(Method::DELETE, path).await.map(drop)
    }

    pub(super) async fn put(&self, path: &str, content: Bytes) -> Result<(), Failure> {
        let (mut outage, mut may_have_arrived) = (Outage::NONE, false);
        loop {
            let sent = async {
                // Only the response may have been lost. Asking first also spares the link an upload into an outage.
                if may_have_arrived && !content.is_empty() {
                    let found = self.once(Method::HEAD, path, None, Bytes::new()).await?;
                    if found.is_some_and(|found| length(&found) == content.len() as u64) {
                        return Ok(());
                    }
                }
                let response = self.once(Method::POST, path, None, content.clone()).await?;
                response.map(drop).ok_or_else(|| Failure::broken("the masters do not serve volume backups"))
            };
            match sent.await {
                Ok(()) => break,
                Err(failure) => outage.wait(self, failure).await?,
            }
            may_have_arrived = true;
        }
        self.report.set_obstacle(None);
        self.count(path, content.len());
        Ok(())
    }

    /// Locks and listings are no progress.
    fn count(&self, path: &str, bytes: usize) {
        if is_pack(path) {
            self.report.add_transferred(bytes);
        }
    }

    /// The body of the response. Only a pack is resumed, since a listing may have changed meanwhile.
    pub(super) async fn fetch(
        &self,
        method: Method,
        path: &str,
        range: Option<Range>,
    ) -> Result<Option<Bytes>, Failure> {
        // The time that the first attempt takes to stall counts too.
        let (mut content, mut outage) = (Vec::new(), Outage { since: Some(Instant::now()), ..Outage::NONE });
        loop {
            content.truncate(if is_pack(path) { content.len() } else { 0 });
            let had = content.len();
            let rest = match range {
                Some((first, last)) => Some((first + had as u64, last)),
                None => (had > 0).then_some((had as u64, None)),
            };
            let received = async {
                let Some(response) = self.once(method.clone(), path, rest, Bytes::new()).await? else {
                    return Ok(false);
                };
                self.report.set_obstacle(None);
                self.receive(path, response, &mut content).await.map(|()| true)
            };
            match received.await {
                Ok(exists) => return Ok(exists.then(|| content.into())),
                Err(failure) => {
                    if is_pack(path) && content.len() > had {
                        outage = Outage::NONE;
                    }
                    outage.wait(self, failure).await?;
                }
            }
        }
    }

    async fn receive(&self, path: &str, response: Response, content: &mut Vec<u8>) -> Result<(), Failure> {
        let expected = usize::try_from(length(&response)).unwrap_or(usize::MAX);
        let end = content.len().saturating_add(expected);
        content.reserve(expected.min(FILE_BYTES_MAX));
        let mut body = response.into_body();
        while expected == 0 || content.len() < end {
            let frame = timeout(STALL, body.frame()).await.map_err(|_| Failure::broken("a download has stalled"))?;
            let Some(frame) = frame else { break };
            let frame = frame.map_err(|error| Failure::broken(format!("a download has broken off: {error}")))?;
            let data = frame.into_data().unwrap_or_default();
            content.extend_from_slice(&data);
            self.count(path, data.len());
            if content.len() > FILE_BYTES_MAX {
                let message = format!("the repository's {path} is larger than {} MiB", FILE_BYTES_MAX >> 20);
                return Err(Failure { status: Some(StatusCode::BAD_REQUEST), message });
            }
        }
        if content.len() < end { Err(Failure::broken("a download has ended early")) } else { Ok(()) }
    }

    pub(super) async fn list(&self, directory: &str) -> Result<Vec<File>, Failure> {
        let listed = self.fetch(Method::GET, &format!("{directory}/"), None).await?.unwrap_or_default();
        serde_json::from_slice(&listed).map_err(|error| Failure::broken(format!("cannot list {directory}: {error}")))
    }
}

pub(super) fn is_pack(path: &str) -> bool {
    path.strip_prefix("data/").is_some_and(|name| !name.is_empty())
}

fn length(response: &Response) -> u64 {
    response.headers().get(header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok()).unwrap_or(0)
}
