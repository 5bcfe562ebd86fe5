//! Locations as they are written, a directory, and the failures of an S3 server on the loopback address.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::{
    fs,
    io::{Read as _, Seek as _, Write as _},
    path::Path,
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::{Body, Bytes},
    http::{HeaderMap, StatusCode, header},
};
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use tokio::net::TcpListener;

use kontiki_backup::{
    location::{Access, Location, PermanentError, Storage, directory},
    name::{Entry, Name},
};

#[test]
fn a_location_is_shown_as_it_was_written() {
    for text in ["/mnt/backups", "s3://b", "s3://b/p/q?region=eu", "s3://b/p?endpoint=http://127.0.0.1:9&region=eu"] {
        let location: Location = text.parse().unwrap();
        assert_eq!(location.to_string(), text);
        assert_eq!(location.split(), (location.clone(), None));
        let file: Location = location.join("a.tar.age").to_string().parse().unwrap();
        assert_eq!(file.split(), (location, Some("a.tar.age".to_owned())));
    }
    assert_eq!("file:///mnt".parse::<Location>(), "/mnt".parse());
    assert_eq!("s3://b/p/".parse::<Location>(), "s3://b/p".parse());
}

#[test]
fn a_malformed_location_is_refused_with_the_right_form() {
    for (text, advice) in [
        ("", "s3://BUCKET"),
        ("https://host/bucket", "s3://BUCKET"),
        ("s3://host:9000/bucket", "endpoint="),
        ("s3:///p", "s3://BUCKET"),
        ("s3://b/p//q", "the prefix"),
        ("s3://id:secret@b", "--backup-credentials"),
        ("s3://b?endpoint=host:9000", "https://"),
        ("s3://b?endpoint=http://id:secret@host", "https://"),
        ("s3://b?endpoint=http://host?region=eu", "https://"),
        ("s3://b?region=a/b", "the region"),
        ("s3://b?bucket-lookup=auto", "bucket-lookup=dns"),
        ("s3://b?bucket-lookup=dns&endpoint=http://127.0.0.1", "a host name"),
        ("s3://b?bucket-lookup=dns&endpoint=http://[::1]", "a host name"),
        ("s3://b?endpont=http://host", "unknown parameter"),
    ] {
        assert!(text.parse::<Location>().unwrap_err().contains(advice), "{text}");
    }
}

#[tokio::test]
async fn a_directory_holds_backups_and_other_files_are_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let open = |path: &Path| Location::of_directory(path).open(&Access::default()).unwrap();
    let (storage, name) = (open(dir.path()), Name::new(Timestamp::UNIX_EPOCH, 1, "m1"));
    let others = ["notes.tar.age", "notes.unfinished"];
    let crashed = format!("{}.unfinished", Name::new(Timestamp::UNIX_EPOCH, 1, "m2"));
    for file in others.into_iter().chain([crashed.as_str()]) {
        fs::write(dir.path().join(file), "").unwrap();
    }
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(b"state").unwrap();
    file.rewind().unwrap();
    storage.check().await.unwrap();
    storage.put(&name, file).await.unwrap();
    assert_eq!(storage.list().await.unwrap(), [Entry { name: name.clone(), bytes: 5 }]);
    let mut text = String::new();
    storage.get(&name.to_string()).await.unwrap().read_to_string(&mut text).unwrap();
    assert_eq!(text, "state");
    storage.delete(&name).await.unwrap();
    storage.delete(&name).await.unwrap();
    assert!(dir.path().join(crashed).exists(), "its master may still be writing");
    directory::remove_unfinished(dir.path(), Duration::ZERO);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), others.len());

    let unmounted = dir.path().join("unmounted");
    assert!(open(&unmounted).check().await.unwrap_err().to_string().contains("create or mount"));
    assert!(!unmounted.exists());
}

/// Why a listing fails at a server that responds like this, or closes every connection.
async fn failure(response: Option<(StatusCode, String)>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("s3://b/p?endpoint=http://{}", listener.local_addr().unwrap());
    let server = tokio::spawn(async move {
        match response {
            Some(response) => axum::serve(listener, Router::new().fallback(async move || response)).await.unwrap(),
            None => while listener.accept().await.is_ok() {},
        }
    });
    let mut credentials = tempfile::NamedTempFile::new().unwrap();
    credentials.write_all(b"AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").unwrap();
    let access = Access { credentials: Some(credentials.path().to_owned()), ca_file: None };
    let error = url.parse::<Location>().unwrap().open(&access).unwrap().list().await.unwrap_err().to_string();
    server.abort();
    assert!(error.starts_with(&format!("cannot list {url}: ")), "{error}");
    error
}

#[tokio::test]
async fn each_refusal_of_a_bucket_names_its_fix() {
    for (status, code, fix) in [
        (StatusCode::NOT_FOUND, "NoSuchBucket", "create the bucket"),
        (StatusCode::FORBIDDEN, "SignatureDoesNotMatch", "correct the access key"),
        (StatusCode::FORBIDDEN, "RequestTimeTooSkewed", "clock"),
        (StatusCode::BAD_REQUEST, "AuthorizationHeaderMalformed", "region=NAME"),
    ] {
        let error = failure(Some((status, format!("<Error><Code>{code}</Code></Error>")))).await;
        assert!(error.contains(code) && error.contains(fix), "{error}");
    }
    let web_page = failure(Some((StatusCode::NOT_FOUND, "<html>\x1b[2J".repeat(1000)))).await;
    assert!(web_page.contains("is an S3 server") && web_page.len() < 500 && !web_page.contains('\x1b'), "{web_page}");
    let closed = failure(None).await;
    assert!(closed.contains("is not reachable") && closed.contains("check the URL's endpoint"), "{closed}");
}

/// A bucket whose server runs until the test ends.
async fn bucket(server: Router, bandwidth: &str) -> Storage {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let location: Location = format!("s3://b?endpoint=http://{}", listener.local_addr().unwrap()).parse().unwrap();
    tokio::spawn(async move { axum::serve(listener, server).await });
    let mut credentials = tempfile::NamedTempFile::new().unwrap();
    credentials.write_all(b"AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").unwrap();
    let access = Access { credentials: Some(credentials.path().to_owned()), ca_file: None };
    location.open_limited(&access, &bandwidth.parse().unwrap()).unwrap()
}

#[tokio::test]
async fn a_failure_has_the_servers_message_and_says_whether_waiting_may_help() {
    for (status, code, lasts) in [
        (StatusCode::FORBIDDEN, "AccessDenied", true),
        (StatusCode::NOT_FOUND, "NoSuchBucket", true),
        (StatusCode::BAD_REQUEST, "RequestTimeout", false),
        (StatusCode::SERVICE_UNAVAILABLE, "SlowDown", false),
    ] {
        let said = format!("<Error><Code>{code}</Code><Message>It&apos;s \x1bso</Message></Error>");
        let storage = bucket(Router::new().fallback(async move || (status, said)), "off").await;
        let error = storage.read("file", 0..9).await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains(&format!("{code} (It's ")) && !text.contains('\x1b'), "{text}");
        assert_eq!(error.is::<PermanentError>(), lasts, "{text}");
    }
}

#[tokio::test]
async fn an_upload_has_the_checksum_for_object_lock_and_keeps_to_the_limit() {
    let accept = async |headers: HeaderMap, body: Bytes| {
        assert_eq!(headers["content-md5"], "0stRDNS764Sc2pzwoFD5+Q==");
        assert_eq!(headers["x-amz-content-sha256"], "78a54f7e664538063694be81e8b5bed56a504eecd4ebc8ccc45818d4abeda0e6");
        let signature = headers[header::AUTHORIZATION].to_str().unwrap();
        assert!(signature.contains("/us-east-1/s3/aws4_request, SignedHeaders=content-md5;"), "{signature}");
        let is_good = !headers.contains_key("x-amz-checksum-sha256") && body.len() == 500_000;
        (if is_good { StatusCode::OK } else { StatusCode::BAD_REQUEST }, [(header::ETAG, "1")])
    };
    let started = Instant::now();
    bucket(Router::new().fallback(accept), "8Mbit").await.write("file", vec![7; 500_000].into()).await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(500));
}

#[tokio::test]
async fn a_download_is_passed_on_as_it_arrives_and_survives_many_breaks() {
    const CONTENT: &str = "0123456789";
    // Every response breaks off after one byte.
    let serve = async |headers: HeaderMap| {
        let range = headers.get(header::RANGE).and_then(|it| it.to_str().ok()?.strip_prefix("bytes=")?.split_once('-'));
        let start: usize = range.map_or(0, |(start, _)| start.parse().unwrap());
        // The server flushes what it has as soon as the body is pending.
        let broken = stream::once(tokio::task::yield_now()).map(|()| Err("broken"));
        let headers = [
            (header::CONTENT_LENGTH, (CONTENT.len() - start).to_string()),
            (header::CONTENT_RANGE, format!("bytes {start}-9/10")),
            (header::LAST_MODIFIED, "Thu, 01 Jan 2026 00:00:00 GMT".to_owned()),
        ];
        let body = Body::from_stream(stream::iter([Ok(&CONTENT[start..=start])]).chain(broken));
        (if range.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK }, headers, body)
    };
    let storage = bucket(Router::new().fallback(serve), "off").await;
    let (size, mut pieces) = storage.stream("file", 3..10).await.unwrap().unwrap();
    assert_eq!((size, pieces.next().await.unwrap().unwrap()), (10, "3".into()));
    let mut text = String::new();
    storage.get("file").await.unwrap().read_to_string(&mut text).unwrap();
    assert_eq!(text, CONTENT);
}
