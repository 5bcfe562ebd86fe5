//! The HTTP client under `object_store`, on the TLS stack that the rest of Kontiki uses. It also signs the requests, since the
//! library cannot send `Content-MD5`, which the signature must cover.

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::{Method, header::CONTENT_LENGTH, request::Parts};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use md5::{Digest as _, Md5};
use object_store::{
    ClientOptions,
    aws::{AwsAuthorizer, AwsCredential},
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    },
};
use url::Url;

use super::{
    Access, credentials,
    link::{Bandwidth, Watchdog},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For a response's headers, and for each piece of either body.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The kernel ends a connection on which nothing is acknowledged for this long. It alone sees the progress of buffered bytes.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(90);
/// How much of a request the buffers on its way may hold.
const BUFFERED_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Debug)]
pub(super) struct Client {
    http: reqwest::Client,
    bandwidth: Bandwidth,
    credential: Arc<AwsCredential>,
    region: String,
}

impl Client {
    pub(super) fn new(endpoint: &Url, region: &str, access: &Access, bandwidth: Bandwidth) -> Result<Self> {
        let credential = Arc::new(credentials::load(access.credentials.as_deref())?);
        let builder = crate::outside::client(endpoint, access.ca_file.as_deref(), "--backup-ca-file")?;
        let http = builder.connect_timeout(CONNECT_TIMEOUT).tcp_user_timeout(UNACKNOWLEDGED_TIMEOUT).build()?;
        Ok(Self { http, bandwidth, credential, region: region.to_owned() })
    }

    /// This hashes up to 64 MiB twice, so it must not take a thread on which a master serves Raft and the API.
    async fn sign(&self, mut parts: Parts, content: Bytes) -> Result<Parts, HttpError> {
        let (credential, region) = (self.credential.clone(), self.region.clone());
        let signed = tokio::task::spawn_blocking(move || {
            // A bucket with Object Lock accepts no upload without a checksum, and Cloudflare R2 no part with a SHA checksum.
            if parts.method == Method::PUT {
                let checksum = STANDARD.encode(Md5::digest(&content));
                parts.headers.insert("content-md5", checksum.try_into().map_err(invalid)?);
            }
            let mut request = HttpRequest::from_parts(parts, content.into());
            AwsAuthorizer::new(&credential, "s3", &region).try_authorize(&mut request, None).map_err(invalid)?;
            Ok(request.into_parts().0)
        });
        signed.await.map_err(invalid)?
    }
}

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let content = body.collect().await?.to_bytes();
        let mut parts = self.sign(parts, content.clone()).await?;
        let watchdog = Watchdog::new(STALL_TIMEOUT);
        let body = if content.is_empty() {
            content.into()
        } else {
            parts.headers.insert(CONTENT_LENGTH, content.len().into());
            let (watchdog, mut sent) = (watchdog.clone(), 0);
            let pieces = self.bandwidth.up.clone().apply(stream::iter([Ok::<_, HttpError>(content)]));
            reqwest::Body::wrap(StreamBody::new(pieces.map_ok(move |piece| {
                sent += piece.len() as u64;
                watchdog.note(sent.min(BUFFERED_BYTES_MAX));
                Frame::data(piece)
            })))
        };
        let request = http::Request::from_parts(parts, body).try_into().map_err(failure)?;
        let response = watchdog.watch(self.http.execute(request)).await.map_err(stalled)?.map_err(failure)?;
        Ok(http::Response::from(response).map(|body| {
            HttpResponseBody::new(StreamBody::new(self.bandwidth.down.clone().apply(pieces(body)).map_ok(Frame::data)))
        }))
    }
}

/// The pieces of a response. The time in which nobody asks for one is no stall.
fn pieces(body: reqwest::Body) -> impl Stream<Item = Result<Bytes, HttpError>> {
    stream::try_unfold(body.into_data_stream(), |mut rest| async move {
        let next = tokio::time::timeout(STALL_TIMEOUT, rest.next()).await.map_err(stalled)?;
        Ok(next.transpose().map_err(failure)?.map(|piece| (piece, rest)))
    })
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::InvalidRequest, error)
}

fn stalled(_: tokio::time::error::Elapsed) -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, std::io::Error::other("the transfer has stalled"))
}

/// The kind decides whether the request is sent again.
fn failure(error: reqwest::Error) -> HttpError {
    let kind = match &error {
        error if error.is_builder() => HttpErrorKind::InvalidRequest,
        error if error.is_connect() => HttpErrorKind::Connect,
        _ => HttpErrorKind::Interrupted,
    };
    HttpError::new(kind, error.without_url())
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::mpsc};

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn an_upload_is_hashed_outside_the_threads_that_serve_requests() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").unwrap();
        let access = Access { credentials: Some(file.path().to_owned()), ca_file: None };
        let client = Client::new(&"http://127.0.0.1".parse().unwrap(), "here", &access, Bandwidth::default()).unwrap();
        let (parts, ()) = http::Request::put("http://127.0.0.1/bucket/pack").body(()).unwrap().into_parts();
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        runtime.block_on(async {
            let (release, released) = mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || released.recv());
            let mut signed = pin!(client.sign(parts, "pack".into()));
            assert!(signed.as_mut().now_or_never().is_none(), "the only other thread is busy");
            drop(release);
            assert!(signed.await.unwrap().headers.contains_key("content-md5"));
        });
    }
}
