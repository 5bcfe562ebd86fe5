//! Backups in an S3 bucket, through `object_store`.

use std::{error::Error, fmt, fs::File, io::Seek as _, ops::Range, sync::Arc};

use anyhow::{Context as _, Result, anyhow};
use apimachinery::text::printable;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use object_store::{
    GetOptions, GetRange, MultipartUpload, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, RetryConfig,
    StaticCredentialProvider,
    aws::{AmazonS3, AmazonS3Builder, AwsCredential},
    client::HttpError,
    path::Path,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use url::Url;

use super::{Access, Bandwidth, PermanentError, Pieces, Stat, http_client::Client};
use crate::name::{Entry, Name};

pub(super) const SYNTAX: &str = "s3://BUCKET/PREFIX?endpoint=https://HOST&region=NAME";
const DEFAULT_REGION: &str = "us-east-1";
/// One part is in memory at a time. S3 allows 10,000 of them, of at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;
const RETRIES: usize = 3;
/// Refusals with these codes come from a broken transfer, whatever their status.
const PASSING_CODES: [&str; 4] = ["RequestTimeout", "IncompleteBody", "BadDigest", "XAmzContentSHA256Mismatch"];
const NO_BUCKET: &str = "NoSuchBucket";

/// The parts of an `s3://` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    bucket: String,
    prefix: Path,
    endpoint: Option<String>,
    region: Option<String>,
    /// The bucket's name is part of the host name, not of the path.
    is_virtual_hosted: bool,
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
        let mut address = Self { bucket, prefix, endpoint: None, region: None, is_virtual_hosted: false };
        for (name, value) in url.query_pairs() {
            match &*name {
                "endpoint" => address.endpoint = Some(endpoint(&value)?),
                "region" if is_plain(&value) => address.region = Some(value.into_owned()),
                "region" => return Err("write the region like eu-central-1".to_owned()),
                "bucket-lookup" if matches!(&*value, "dns" | "path") => address.is_virtual_hosted = value == "dns",
                "bucket-lookup" => return Err("write bucket-lookup=dns or bucket-lookup=path".to_owned()),
                _ => return Err(format!("unknown parameter {name:?}; write {SYNTAX}")),
            }
        }
        if address.is_virtual_hosted && Url::parse(&address.endpoint()).is_err() {
            return Err("bucket-lookup=dns needs an endpoint with a host name, not an IP address".to_owned());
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
        let server = self.endpoint.clone().unwrap_or_else(|| format!("https://s3.{}.amazonaws.com", self.region()));
        if self.is_virtual_hosted { server.replacen("://", &format!("://{}.", self.bucket), 1) } else { server }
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
        let lookup = self.is_virtual_hosted.then(|| "dns".to_owned());
        let given = [("endpoint", &self.endpoint), ("region", &self.region), ("bucket-lookup", &lookup)];
        let given = given.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        given.zip(['?', '&', '&']).try_for_each(|((name, value), mark)| write!(f, "{mark}{name}={value}"))
    }
}

pub(super) struct Bucket {
    address: Address,
    store: AmazonS3,
}

impl Bucket {
    pub(super) fn open(address: &Address, access: &Access, bandwidth: Bandwidth) -> Result<Self> {
        // Never used, but without any the library would be set up to ask the cloud's metadata service.
        let unused = AwsCredential { key_id: String::new(), secret_key: String::new(), token: None };
        let endpoint = address.endpoint();
        let builder = AmazonS3Builder::new()
            .with_credentials(Arc::new(StaticCredentialProvider::new(unused)))
            .with_skip_signature(true)
            .with_http_connector(Client::new(&endpoint.parse()?, address.region(), access, bandwidth)?)
            .with_endpoint(endpoint)
            .with_virtual_hosted_style_request(address.is_virtual_hosted)
            .with_disable_bulk_delete(true)
            .with_bucket_name(&address.bucket)
            .with_retry(RetryConfig { max_retries: RETRIES, ..RetryConfig::default() });
        Ok(Self { address: address.clone(), store: builder.build()? })
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.address.prefix.clone(), Path::join)
    }

    /// Runs one step, and explains its failure. The HTTP client ends a step that stalls.
    async fn step<T>(&self, verb: &str, step: impl Future<Output = Result<T>>) -> Result<T> {
        step.await.map_err(|error| failure(verb, &self.address, &error))
    }

    pub(super) async fn list(&self) -> Result<Vec<Entry>> {
        let list = async { Ok(self.store.list_with_delimiter(Some(&self.address.prefix)).await?.objects) };
        let objects = self.step("list", list).await?.into_iter();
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
        self.step("write to", put).await
    }

    /// A download that breaks goes on where it was, as long as each attempt brings something.
    pub(super) async fn get(&self, name: &str) -> Result<File> {
        let (verb, full) =
            (format!("read {name} in"), "cannot store the download: set TMPDIR to a directory with space");
        let (mut file, mut received) = (tokio::fs::File::from_std(tempfile::tempfile().context(full)?), 0);
        'attempts: loop {
            let (start, path) = (received, self.path(name));
            let options = GetOptions { range: (start > 0).then_some(GetRange::Offset(start)), ..GetOptions::default() };
            let found = self.step(&verb, async { Ok(self.store.get_opts(&path, options).await?) }).await?;
            let mut pieces = found.into_stream();
            while let Some(piece) = pieces.next().await {
                let piece = match piece {
                    Err(_) if received > start => continue 'attempts,
                    piece => piece.map_err(|error| failure(&verb, &self.address, &error.into()))?,
                };
                file.write_all(&piece).await.context(full)?;
                received += piece.len() as u64;
            }
            break;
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
        self.step("list", async { Ok(self.store.list(Some(&self.path(path))).map_ok(stat).try_collect().await?) }).await
    }

    pub(super) async fn directories(&self, path: &str) -> Result<Vec<String>> {
        let list = async { Ok(self.store.list_with_delimiter(Some(&self.path(path))).await?.common_prefixes) };
        Ok(self.step("list", list).await?.iter().filter_map(|it| Some(it.filename()?.to_owned())).collect())
    }

    pub(super) async fn stream(&self, path: &str, range: Range<u64>) -> Result<Option<(u64, Pieces)>> {
        let (head, range) = (range.is_empty(), Some(range).filter(|range| !range.is_empty()).map(Into::into));
        let address = self.address.clone();
        let failed = move |error: object_store::Error| failure("read", &address, &error.into());
        match self.store.get_opts(&self.path(path), GetOptions { head, range, ..GetOptions::default() }).await {
            Err(error) if is_missing_file(&error) => Ok(None),
            Ok(found) if head => Ok(Some((found.meta.size, stream::empty().boxed()))),
            Ok(found) => Ok(Some((found.meta.size, found.into_stream().map_err(failed).boxed()))),
            Err(error) => Err(failed(error)),
        }
    }

    pub(super) async fn write(&self, path: &str, content: Bytes) -> Result<()> {
        self.step("write to", async { Ok(self.store.put(&self.path(path), content.into()).await.map(drop)?) }).await
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        let delete = async {
            match self.store.delete(&self.path(name)).await {
                Err(error) if is_missing_file(&error) => Ok(()),
                deleted => Ok(deleted?),
            }
        };
        self.step("delete in", delete).await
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

fn is_missing_file(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. }) && element(&error.to_string(), "Code") != Some(NO_BUCKET)
}

/// The text of an element of the server's response, which the library's errors quote.
fn element<'a>(error: &'a str, name: &str) -> Option<&'a str> {
    Some(error.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

fn failure(verb: &str, address: &Address, error: &anyhow::Error) -> anyhow::Error {
    let (text, whole) = (format!("cannot {verb} {address}: {}", explain(error, address)), format!("{error:#}"));
    let status = whole.split_once("status code: ").and_then(|(_, rest)| rest.get(..3)?.parse::<u16>().ok());
    let is_permanent = match status {
        Some(408 | 409 | 429) => false,
        Some(300..=499 | 501 | 507) => element(&whole, "Code").is_none_or(|code| !PASSING_CODES.contains(&code)),
        Some(_) => false,
        None => has_invalid_certificate(error),
    };
    if is_permanent { anyhow!(PermanentError(text)) } else { anyhow!(text) }
}

fn has_invalid_certificate(error: &anyhow::Error) -> bool {
    matches!(tls_provider::tls_error(&**error), Some(rustls::Error::InvalidCertificate(_)))
}

fn brief(text: &str) -> String {
    printable(text).chars().take(200).collect()
}

/// The cause in a few words, and the fix.
fn explain(error: &anyhow::Error, address: &Address) -> String {
    let (whole, endpoint) = (format!("{error:#}"), address.endpoint());
    let (cause, code) = (brief(&error.root_cause().to_string()), element(&whole, "Code"));
    let Some(code) = code.filter(|code| code.len() < 64) else {
        let is_transport = |it: &(dyn Error + 'static)| it.is::<HttpError>();
        return match error.chain().any(is_transport) {
            true if has_invalid_certificate(error) => {
                format!("{cause}; if {endpoint} has a private CA, give it with --backup-ca-file")
            }
            true => {
                format!("{endpoint} is not reachable: {cause}; check the URL's endpoint, the network and the server")
            }
            false => format!("{cause}; check that {endpoint} is an S3 server, and the URL's bucket and region"),
        };
    };
    let fix = match code {
        NO_BUCKET => "create the bucket, or correct its name",
        "NoSuchKey" => "`kontiki backup list` shows the backups that are there",
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken" => {
            "correct the access key in the file of --backup-credentials"
        }
        "AccessDenied" => "let the access key of --backup-credentials list the bucket, and get, put and delete objects",
        "RequestTimeTooSkewed" => "set this machine's clock",
        "PermanentRedirect" | "AuthorizationHeaderMalformed" => "give the bucket's region in the URL, as region=NAME",
        "SecondLevelDomainForbidden" | "PathStyleDomainForbidden" => "add bucket-lookup=dns to the URL",
        _ => "see the server's log, and check the bucket's settings and quota",
    };
    let entities = [("&quot;", "\""), ("&#34;", "\""), ("&apos;", "'"), ("&#39;", "'"), ("&amp;", "&")];
    let said = element(&whole, "Message").filter(|message| !message.is_empty()).map(|message| {
        format!(" ({})", brief(&entities.iter().fold(message.to_owned(), |text, (from, to)| text.replace(from, to))))
    });
    format!("the server responds {}{}; {fix}", printable(code), said.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_can_be_addressed_by_host_name() {
        let text = "s3://b/p?endpoint=https://s3.test:9000&region=eu&bucket-lookup=dns";
        let address = Address::parse(text).unwrap();
        assert_eq!(address.endpoint(), "https://b.s3.test:9000");
        assert_eq!(address.to_string(), text);
        assert_eq!(Address::parse("s3://b?bucket-lookup=path"), Address::parse("s3://b"));
    }
}
