//! Backups in an S3 bucket, through `object_store`.

use std::{error::Error, fmt, fs::File, io::Seek as _, ops::Range, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use jiff::Timestamp;
use kontiki_host::text::printable;
use object_store::{
    GetOptions, MultipartUpload, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, RetryConfig,
    StaticCredentialProvider,
    aws::{AmazonS3, AmazonS3Builder},
    client::HttpError,
    path::Path,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};
use url::Url;

use super::{
    Access, Stat, credentials,
    http_client::{Client, STALL_TIMEOUT},
};
use crate::name::{Entry, Name};

pub(super) const SYNTAX: &str = "s3://BUCKET/PREFIX?endpoint=https://HOST&region=NAME";
const DEFAULT_REGION: &str = "us-east-1";
/// One part is in memory at a time. S3 allows 10,000 of them, of at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;
const RETRIES: usize = 3;
/// For a listing or a deletion, with its retries.
const BRIEF: Duration = Duration::from_secs(120);
/// For an upload, with its retries.
const LONG: Duration = Duration::from_secs(6 * 3600);

/// The parts of an `s3://` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    bucket: String,
    prefix: Path,
    endpoint: Option<String>,
    region: Option<String>,
}

impl Address {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let url = Url::parse(text).map_err(|error| format!("{error}; write {SYNTAX}"))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("the access key goes in the file of --backup-credentials, not in the URL".to_owned());
        }
        let is_plain = |word: &str| {
            !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        };
        let bucket =
            url.host_str().filter(|bucket| is_plain(bucket) && url.port().is_none() && url.fragment().is_none());
        let bucket = bucket.ok_or_else(|| format!("write {SYNTAX}"))?.to_owned();
        let prefix = Path::from_url_path(url.path()).map_err(|_| format!("the prefix is malformed; write {SYNTAX}"))?;
        let mut address = Self { bucket, prefix, endpoint: None, region: None };
        for (name, value) in url.query_pairs() {
            match &*name {
                "endpoint" => address.endpoint = Some(endpoint(&value)?),
                "region" if is_plain(&value) => address.region = Some(value.into_owned()),
                "region" => return Err("write the region like eu-central-1".to_owned()),
                _ => return Err(format!("unknown parameter {name:?}; write {SYNTAX}")),
            }
        }
        Ok(address)
    }

    pub(super) fn join(&self, file: &str) -> Self {
        Self { prefix: self.prefix.clone().join(file), ..self.clone() }
    }

    /// The prefix and the object's name, if the last part ends in `suffix`.
    pub(super) fn split(&self, suffix: &str) -> Option<(Self, String)> {
        let name = self.prefix.filename().filter(|name| name.ends_with(suffix))?;
        let prefix = Path::parse(self.prefix.as_ref().strip_suffix(name)?).ok()?;
        Some((Self { prefix, ..self.clone() }, name.to_owned()))
    }

    fn region(&self) -> &str {
        self.region.as_deref().unwrap_or(DEFAULT_REGION)
    }

    fn endpoint(&self) -> String {
        self.endpoint.clone().unwrap_or_else(|| format!("https://s3.{}.amazonaws.com", self.region()))
    }
}

fn endpoint(text: &str) -> Result<String, String> {
    let is_server = |url: &Url| {
        let origin = url.origin().ascii_serialization();
        matches!(url.scheme(), "http" | "https") && url.as_str() == format!("{origin}{}", url.path())
    };
    let url = Url::parse(text).ok().filter(is_server).ok_or("write the endpoint like https://s3.example.com:9000")?;
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("s3://{}/{}", self.bucket, self.prefix).trim_end_matches('/'))?;
        let given = [("endpoint", &self.endpoint), ("region", &self.region)];
        let given = given.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        given.zip(['?', '&']).try_for_each(|((name, value), mark)| write!(f, "{mark}{name}={value}"))
    }
}

pub(super) struct Bucket {
    address: Address,
    store: AmazonS3,
}

impl Bucket {
    pub(super) fn open(address: &Address, access: &Access) -> Result<Self> {
        // Always given: without credentials, the library would ask the cloud's metadata service.
        let credentials = StaticCredentialProvider::new(credentials::load(access.credentials.as_deref())?);
        let endpoint = address.endpoint();
        let builder = AmazonS3Builder::new()
            .with_credentials(Arc::new(credentials))
            .with_http_connector(Client::new(&endpoint.parse()?, access.ca_file.as_deref())?)
            .with_endpoint(endpoint)
            .with_region(address.region())
            .with_disable_bulk_delete(true)
            .with_bucket_name(&address.bucket)
            .with_retry(RetryConfig { max_retries: RETRIES, ..RetryConfig::default() });
        Ok(Self { address: address.clone(), store: builder.build()? })
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.address.prefix.clone(), Path::join)
    }

    /// Runs one step within a time limit, and explains its failure.
    async fn step<T>(&self, verb: &str, limit: Duration, step: impl Future<Output = Result<T>>) -> Result<T> {
        let done = timeout(limit, step).await.map_err(anyhow::Error::from).flatten();
        done.map_err(|error| anyhow!("cannot {verb} {}: {}", self.address, explain(&error, &self.address)))
    }

    pub(super) async fn list(&self) -> Result<Vec<Entry>> {
        let list = async { Ok(self.store.list_with_delimiter(Some(&self.address.prefix)).await?.objects) };
        let objects = self.step("list", BRIEF, list).await?.into_iter();
        Ok(objects
            .filter_map(|it| Some(Entry { name: Name::parse(it.location.filename()?)?, bytes: it.size }))
            .collect())
    }

    /// Each request's signature covers the hash of its body, so the server refuses one that was damaged on the way.
    pub(super) async fn put(&self, name: &str, file: File) -> Result<()> {
        let put = async {
            let (bytes, mut file) = (file.metadata()?.len(), tokio::fs::File::from_std(file));
            if bytes <= PART_BYTES {
                return Ok(self.store.put(&self.path(name), next_part(&mut file).await?.into()).await.map(drop)?);
            }
            let mut upload = self.store.put_multipart(&self.path(name)).await?;
            let sent = send_parts(&mut *upload, &mut file).await;
            if sent.is_err() {
                // The first error is the one to report.
                drop(upload.abort().await);
            }
            sent
        };
        self.step("write to", LONG, put).await
    }

    pub(super) async fn get(&self, name: &str) -> Result<File> {
        let (verb, full) =
            (format!("read {name} in"), "cannot store the download: set TMPDIR to a directory with space");
        let mut file = tokio::fs::File::from_std(tempfile::tempfile().context(full)?);
        let mut pieces =
            self.step(&verb, BRIEF, async { Ok(self.store.get(&self.path(name)).await?) }).await?.into_stream();
        while let Some(piece) = self.step(&verb, STALL_TIMEOUT, async { Ok(pieces.next().await.transpose()?) }).await? {
            file.write_all(&piece).await.context(full)?;
        }
        file.flush().await.context(full)?;
        let mut file = file.into_std().await;
        file.rewind()?;
        Ok(file)
    }

    pub(super) async fn files(&self, path: &str) -> Result<Vec<Stat>> {
        let stat = |it: ObjectMeta| Stat {
            name: it.location.filename().unwrap_or_default().to_owned(),
            bytes: it.size,
            modified: Timestamp::from_second(it.last_modified.timestamp()).unwrap_or_default(),
        };
        self.step("list", BRIEF, async {
            Ok(self.store.list(Some(&self.path(path))).map_ok(stat).try_collect().await?)
        })
        .await
    }

    pub(super) async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<(u64, Bytes)>> {
        let (head, range) = (range.is_empty(), Some(range).filter(|range| !range.is_empty()).map(Into::into));
        let read = async {
            match self.store.get_opts(&self.path(path), GetOptions { head, range, ..GetOptions::default() }).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                Ok(found) if head => Ok(Some((found.meta.size, Bytes::new()))),
                Ok(found) => Ok(Some((found.meta.size, found.bytes().await?))),
                Err(error) => Err(error.into()),
            }
        };
        self.step("read", BRIEF, read).await
    }

    pub(super) async fn write(&self, path: &str, content: Bytes) -> Result<()> {
        self.step("write to", 2 * BRIEF, async {
            Ok(self.store.put(&self.path(path), content.into()).await.map(drop)?)
        })
        .await
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        let delete = async {
            match self.store.delete(&self.path(name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                deleted => Ok(deleted?),
            }
        };
        self.step("delete in", BRIEF, delete).await
    }
}

async fn next_part(file: &mut tokio::fs::File) -> Result<Vec<u8>> {
    let mut part = Vec::new();
    file.take(PART_BYTES).read_to_end(&mut part).await?;
    Ok(part)
}

async fn send_parts(upload: &mut dyn MultipartUpload, file: &mut tokio::fs::File) -> Result<()> {
    loop {
        let part = next_part(file).await?;
        if part.is_empty() {
            return Ok(upload.complete().await.map(drop)?);
        }
        upload.put_part(part.into()).await?;
    }
}

/// The cause in a few words, and the fix.
fn explain(error: &anyhow::Error, address: &Address) -> String {
    let (whole, endpoint) = (format!("{error:#}"), address.endpoint());
    let cause: String = printable(&error.root_cause().to_string()).chars().take(200).collect();
    let code = whole.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')).map(|(code, _)| code);
    let Some(code) = code.filter(|code| code.len() < 64) else {
        let is_transport = |it: &(dyn Error + 'static)| it.is::<HttpError>() || it.is::<tokio::time::error::Elapsed>();
        return match error.chain().any(is_transport) {
            true if cause.contains("certificate") => {
                format!("{cause}; if {endpoint} has a private CA, give it with --backup-ca-file")
            }
            true => {
                format!("{endpoint} is not reachable: {cause}; check the URL's endpoint, the network and the server")
            }
            false => format!("{cause}; check that {endpoint} is an S3 server, and the URL's bucket and region"),
        };
    };
    let fix = match code {
        "NoSuchBucket" => "create the bucket, or correct its name",
        "NoSuchKey" => "`kontiki backup list` shows the backups that are there",
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken" => {
            "correct the access key in the file of --backup-credentials"
        }
        "AccessDenied" => "let the access key of --backup-credentials list the bucket, and get, put and delete objects",
        "RequestTimeTooSkewed" => "set this machine's clock",
        "PermanentRedirect" | "AuthorizationHeaderMalformed" => "give the bucket's region in the URL, as region=NAME",
        _ => "see the server's log, and check the bucket's quota",
    };
    format!("the server responds {}; {fix}", printable(code))
}
