//! The files of the page: embedded by `build.rs`, or read from a directory during development.

use std::{
    collections::BTreeMap,
    io::Write as _,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use anyhow::{Result, ensure};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{header, request::Parts};

use crate::any_kind::Failure;

include!(concat!(env!("OUT_DIR"), "/assets.rs"));

const INDEX: &str = "index.html";

pub(super) enum Assets {
    /// Each file, and its gzip form once that was asked for.
    Embedded(BTreeMap<&'static str, (&'static [u8], OnceLock<Option<Bytes>>)>),
    Directory(PathBuf),
}

impl Assets {
    pub(super) fn load(dir: Option<&Path>) -> Result<Self> {
        let Some(dir) = dir else { return Self::embedded(FILES, BUILD_PROBLEM) };
        ensure!(dir.join(INDEX).is_file(), "{} has no {INDEX}: run `npm run build` in ui/", dir.display());
        Ok(Self::Directory(dir.to_owned()))
    }

    fn embedded(files: &[(&'static str, &'static [u8])], problem: &str) -> Result<Self> {
        ensure!(
            !files.is_empty(),
            "this kontiki was built without the dashboard, because {problem}. Install Node.js 26 or later and npm, \
             and build it again with access to the npm registry; `make build` does all of that"
        );
        Ok(Self::Embedded(files.iter().map(|(name, bytes)| (*name, (*bytes, OnceLock::new()))).collect()))
    }

    /// A file below `/assets/`. Every other path is a view of the page.
    pub(super) fn respond(&self, request: &Parts, host: &str) -> Result<Response, Failure> {
        let name = request.uri.path().strip_prefix("/assets/").unwrap_or(INDEX);
        let accepted = request.headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
        let accepts_gzip = accepted.is_some_and(|list| list.split(',').any(|coding| coding.trim() == "gzip"));
        let (body, is_gzip) =
            self.read(name, accepts_gzip).ok_or_else(|| Failure::new(404, "NotFound", "there is no such file"))?;
        let media_type = match name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            Some("woff2") => "font/woff2",
            _ => "text/plain; charset=utf-8",
        };
        // The terminal and the editor set styles inline.
        let policy = format!(
            "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; font-src 'self'; \
             connect-src 'self' ws://{host}; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        );
        let mut response = Response::builder()
            .header(header::CONTENT_TYPE, media_type)
            .header(header::CONTENT_SECURITY_POLICY, policy);
        // The other names have a hash of the content.
        if name != INDEX && !name.ends_with(".txt") {
            response = response.header(header::CACHE_CONTROL, "max-age=31536000, immutable");
        }
        if is_gzip {
            response = response.header(header::CONTENT_ENCODING, "gzip");
        }
        response.body(Body::from(body)).map_err(Failure::bad_request)
    }

    /// The bytes, and whether they are compressed.
    fn read(&self, name: &str, accepts_gzip: bool) -> Option<(Bytes, bool)> {
        match self {
            Self::Embedded(files) => {
                let (plain, compressed) = files.get(name)?;
                let compressed = accepts_gzip.then(|| compressed.get_or_init(|| gzip(plain)).clone()).flatten();
                Some(compressed.map_or((Bytes::from_static(plain), false), |bytes| (bytes, true)))
            }
            Self::Directory(_) if name.contains('/') || name.starts_with('.') => None,
            Self::Directory(dir) => Some((std::fs::read(dir.join(name)).ok()?.into(), false)),
        }
    }
}

fn gzip(bytes: &[u8]) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).ok()?;
    encoder.finish().ok().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_without_the_page_says_what_to_install() {
        let error = Assets::embedded(&[], "node was not installed").err().unwrap().to_string();
        assert!(error.contains("because node was not installed") && error.contains("Install Node.js 26"), "{error}");
    }

    #[test]
    fn a_directory_serves_only_its_own_files() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("page")).unwrap();
        for name in ["page/index.html", "private"] {
            std::fs::write(dir.path().join(name), name).unwrap();
        }
        let assets = Assets::load(Some(&dir.path().join("page"))).unwrap();
        assert!(assets.read(INDEX, true).is_some());
        assert!(assets.read("../private", false).is_none());
        assert!(assets.read(dir.path().join("private").to_str().unwrap(), false).is_none());
    }
}
