//! Mirrors, TLS settings and credentials of registries, from a file in the form of k3s' `registries.yaml`.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
};

use apimachinery::codec::yaml;
use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use kontiki_api::image_reference::{Reference, canonical_registry, is_loopback};
use regex::Regex;
use reqwest::Url;
use serde::Deserialize;

use super::tls::Tls;

const FILE_MIB_MAX: u64 = 1;
const ANY: &str = "*";

/// How the agent proves who it is to a registry.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Login {
    Anonymous,
    Password {
        username: String,
        password: String,
    },
    /// An OAuth 2 refresh token.
    IdentityToken(String),
}

/// One place to ask for an image.
pub(super) struct Endpoint {
    /// The API's root, usually `/v2`.
    pub(super) url: Url,
    /// The image's repository there.
    pub(super) repository: String,
    /// For a mirror: the registry that it stands in for.
    pub(super) mirror_of: Option<String>,
    pub(super) tls: Tls,
    /// The node's own credentials.
    pub(super) login: Login,
}

/// The file's content, checked.
#[derive(Default)]
pub(super) struct Registries {
    mirrors: BTreeMap<String, Mirror>,
    hosts: BTreeMap<String, Host>,
}

struct Mirror {
    endpoints: Vec<Url>,
    rewrites: Vec<(Regex, String)>,
}

struct Host {
    login: Login,
    tls: Option<Tls>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Document {
    mirrors: Option<BTreeMap<String, Option<MirrorEntry>>>,
    configs: Option<BTreeMap<String, Option<ConfigEntry>>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct MirrorEntry {
    endpoint: Option<Vec<String>>,
    rewrite: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ConfigEntry {
    auth: Option<AuthEntry>,
    tls: Option<TlsEntry>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AuthEntry {
    username: Option<String>,
    password: Option<String>,
    auth: Option<String>,
    identity_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TlsEntry {
    ca_file: Option<String>,
    cert_file: Option<String>,
    key_file: Option<String>,
    insecure_skip_verify: bool,
}

impl Registries {
    /// Reads the file; one that is missing and not `required` configures nothing. Errors never quote credentials.
    pub(super) fn read(path: &Path, required: bool) -> Result<Self, String> {
        let read = || {
            let path = path.canonicalize()?;
            let text = apimachinery::text::read(File::open(&path)?, FILE_MIB_MAX)?;
            Ok::<_, io::Error>((path, text))
        };
        let parsed = match read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !required => Ok(Self::default()),
            Err(error) => Err(format!("cannot be read: {error}")),
            Ok((real, text)) => Self::parse(&text, real.parent().unwrap_or(&real)),
        };
        parsed.map_err(|message| format!("registry configuration {}: {message}", path.display()))
    }

    /// Relative paths in `text` start from `base`.
    fn parse(text: &str, base: &Path) -> Result<Self, String> {
        let document: Option<Document> = yaml::file::read(text).map_err(|error| error.to_string())?;
        let document = document.unwrap_or_default();
        let mut registries = Self::default();
        for (name, entry) in document.mirrors.unwrap_or_default() {
            let key = registry_name(&name).map_err(|message| format!("mirrors: {message}"))?;
            let mirror = Mirror::new(entry.unwrap_or_default());
            registries.mirrors.insert(key, mirror.map_err(|message| format!("mirrors.{name}: {message}"))?);
        }
        for (name, entry) in document.configs.unwrap_or_default() {
            let key = registry_name(&name).map_err(|message| format!("configs: {message}"))?;
            let host = Host::new(entry.unwrap_or_default(), base);
            registries.hosts.insert(key, host.map_err(|message| format!("configs.{name}: {message}"))?);
        }
        Ok(registries)
    }

    /// Loads every certificate and key that the file names.
    pub(super) fn check_files(&self) -> Result<(), String> {
        let mut all = self.hosts.iter().filter_map(|(name, host)| Some((name, host.tls.as_ref()?)));
        all.try_for_each(|(name, tls)| {
            tls.client_config(false).map(drop).map_err(|message| format!("configs.{name}: {message}"))
        })
    }

    /// Where to ask for an image, in order. The registry itself comes last; without `fallback`, only if it has no
    /// mirrors.
    pub(super) fn endpoints(&self, reference: &Reference, fallback: bool) -> Result<Vec<Endpoint>, String> {
        let registry = reference.registry();
        let mut endpoints = Vec::new();
        if let Some(mirror) = self.mirrors.get(registry).or_else(|| self.mirrors.get(ANY)) {
            for url in &mirror.endpoints {
                endpoints.push(self.endpoint(url.clone(), mirror.rewrite(reference.path()), registry, true));
            }
        }
        let has_tls = self.hosts.get(registry).is_some_and(|host| host.tls.is_some());
        let scheme = if is_loopback(registry) && !has_tls { "http" } else { "https" };
        let url = endpoint_url(&format!("{scheme}://{registry}"))?;
        let is_listed = endpoints.iter().any(|other| other.url == url && other.repository == reference.path());
        if endpoints.is_empty() || (fallback && !is_listed) {
            endpoints.push(self.endpoint(url, reference.path().to_owned(), registry, false));
        }
        Ok(endpoints)
    }

    fn endpoint(&self, url: Url, repository: String, registry: &str, is_listed: bool) -> Endpoint {
        let name = canonical_registry(url.authority());
        // A URL drops its scheme's default port, which the file or the image's name may have.
        let with_port = format!("{name}:{}", url.port_or_known_default().unwrap_or_default());
        let own = self.hosts.get(name).or_else(|| self.hosts.get(&with_port));
        let any = self.hosts.get(ANY);
        // Any pod can name any registry, so the credentials of `*` go only to endpoints that the file lists.
        let login = own.or(any.filter(|_| is_listed)).map_or(Login::Anonymous, |host| host.login.clone());
        let tls = own.or(any).and_then(|host| host.tls.clone()).unwrap_or_default();
        let mirror_of = (name != registry && with_port != registry).then(|| registry.to_owned());
        Endpoint { url, repository, mirror_of, tls, login }
    }
}

impl Endpoint {
    /// Whether the node has a login or a client certificate for it.
    pub(super) fn has_credentials(&self) -> bool {
        self.login != Login::Anonymous || self.tls.identity.is_some()
    }
}

impl Mirror {
    fn new(entry: MirrorEntry) -> Result<Self, String> {
        let endpoints = entry.endpoint.iter().flatten().map(|text| endpoint_url(text)).collect::<Result<_, _>>()?;
        let rewrite = |(pattern, replacement): (String, String)| match Regex::new(&pattern) {
            Ok(regex) => Ok((regex, replacement)),
            Err(error) => Err(format!("rewrite {pattern:?} is not a regular expression: {error}")),
        };
        Ok(Self { endpoints, rewrites: entry.rewrite.into_iter().flatten().map(rewrite).collect::<Result<_, _>>()? })
    }

    fn rewrite(&self, repository: &str) -> String {
        match self.rewrites.iter().find(|(regex, _)| regex.is_match(repository)) {
            Some((regex, replacement)) => regex.replace_all(repository, replacement).into_owned(),
            None => repository.to_owned(),
        }
    }
}

impl Host {
    fn new(entry: ConfigEntry, base: &Path) -> Result<Self, String> {
        let login = entry.auth.map_or(Ok(Login::Anonymous), AuthEntry::login)?;
        Ok(Self { login, tls: entry.tls.map(|tls| tls.resolve(base)).transpose()? })
    }
}

impl AuthEntry {
    fn login(self) -> Result<Login, String> {
        match (given(self.username), given(self.password), given(self.auth), given(self.identity_token)) {
            (.., Some(token)) => Ok(Login::IdentityToken(token)),
            (Some(username), Some(password), ..) => Ok(Login::Password { username, password }),
            (None, None, Some(auth), _) => match decode_auth(&auth) {
                Some((username, password)) => Ok(Login::Password { username, password }),
                None => Err("auth.auth must be USER:PASSWORD in base64".to_owned()),
            },
            (None, None, None, _) => Ok(Login::Anonymous),
            _ => Err("auth needs both username and password".to_owned()),
        }
    }
}

impl TlsEntry {
    fn resolve(self, base: &Path) -> Result<Tls, String> {
        let path = |text: Option<String>| -> Option<PathBuf> { given(text).map(|text| base.join(text)) };
        let identity = match (path(self.cert_file), path(self.key_file)) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err("tls needs both cert_file and key_file, or neither".to_owned()),
        };
        Ok(Tls { ca_file: path(self.ca_file), identity, skip_verify: self.insecure_skip_verify })
    }
}

fn given(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

/// Fails if an agent would refuse this file, or one that it names.
pub fn check_registries(path: &Path) -> Result<(), String> {
    Registries::read(path, true)?.check_files()
}

/// The user and password in the `auth` field of a Docker configuration.
pub fn decode_auth(auth: &str) -> Option<(String, String)> {
    let decoded = STANDARD_NO_PAD.decode(auth.replace(['\r', '\n'], "").trim().trim_end_matches('=')).ok()?;
    let (username, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((username.to_owned(), password.to_owned()))
}

fn registry_name(name: &str) -> Result<String, String> {
    let is_host = !name.contains(['/', '*', '@', '?', '#']) && Url::parse(&format!("https://{name}")).is_ok();
    if name == ANY || is_host {
        return Ok(canonical_registry(name).to_owned());
    }
    let shown = name.rsplit('@').next().unwrap_or_default();
    Err(format!("{shown:?} is not a registry: write HOST or HOST:PORT without a scheme or path, or \"*\""))
}

/// A path in the URL replaces `/v2`.
fn endpoint_url(text: &str) -> Result<Url, String> {
    if text.contains('@') {
        return Err("an endpoint must not contain credentials: put them under configs".to_owned());
    }
    let authority = text.split('/').next().unwrap_or_default();
    let is_plain = is_loopback(authority) && authority.contains(':') && !authority.ends_with(":443");
    let full = match (text.contains("://"), is_plain) {
        (true, _) => text.to_owned(),
        (false, true) => format!("http://{text}"),
        (false, false) => format!("https://{text}"),
    };
    let invalid = |why: &dyn std::fmt::Display| format!("endpoint {text:?}: {why}; write https://HOST[:PORT][/PATH]");
    let mut url = Url::parse(&full).map_err(|error| invalid(&error))?;
    if !matches!(url.scheme(), "http" | "https") || url.query().is_some() || url.fragment().is_some() {
        return Err(invalid(&"not a plain HTTP or HTTPS URL"));
    }
    if url.authority() == "docker.io" {
        url.set_host(Some("registry-1.docker.io")).map_err(|error| invalid(&error))?;
    }
    let path = url.path().trim_end_matches('/').to_owned();
    url.set_path(if path.is_empty() { "/v2" } else { &path });
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
mirrors:
  docker.io:
    endpoint: ["https://mirror.test:5000", "http://harbor.test/v2/hub/"]
    rewrite: {"^library/(.*)": "base/$1"}
  plain.test:5000: {endpoint: ["http://plain.test:5000"]}
  direct.test:
  "*": {endpoint: [all.test]}
configs:
  mirror.test:5000:
    auth: {username: u, password: 1234}
    tls: {ca_file: ca.crt}
  localhost:5443: {tls: {insecure_skip_verify: true}}
  "*": {auth: {auth: "YTpi"}}
"#;

    fn endpoints(image: &str, fallback: bool) -> Vec<Endpoint> {
        let registries = Registries::parse(FILE, Path::new("/etc/k")).unwrap();
        registries.endpoints(&Reference::parse(image).unwrap(), fallback).unwrap()
    }

    #[test]
    fn mirrors_come_first_and_the_registry_last() {
        let hub = "https://mirror.test:5000/v2/base/nginx http://harbor.test/v2/hub/base/nginx";
        for (image, fallback, expected) in [
            ("nginx", true, format!("{hub} https://registry-1.docker.io/v2/library/nginx").as_str()),
            ("nginx", false, hub),
            ("plain.test:5000/a", true, "http://plain.test:5000/v2/a https://plain.test:5000/v2/a"),
            ("direct.test/a", false, "https://direct.test/v2/a"),
            ("all.test/a", true, "https://all.test/v2/a"),
            ("localhost:5000/a", true, "https://all.test/v2/a http://localhost:5000/v2/a"),
            ("localhost:5443/a", true, "https://all.test/v2/a https://localhost:5443/v2/a"),
        ] {
            let urls: Vec<_> =
                endpoints(image, fallback).iter().map(|one| format!("{}/{}", one.url, one.repository)).collect();
            assert_eq!(urls.join(" "), expected, "{image}");
        }
    }

    #[test]
    fn settings_belong_to_the_endpoint() {
        let password = |username: &str, password: &str| Login::Password {
            username: username.to_owned(),
            password: password.to_owned(),
        };
        let found = endpoints("nginx", true);
        assert_eq!(found[0].tls.ca_file.as_deref(), Some(Path::new("/etc/k/ca.crt")));
        assert_eq!((found[0].mirror_of.as_deref(), found[2].mirror_of.as_deref()), (Some("docker.io"), None));
        assert!(found[0].login == password("u", "1234") && found[1].login == password("a", "b"));
        assert!(found[2].login == Login::Anonymous, "the credentials of * stay with listed endpoints");
    }

    #[test]
    fn mistakes_are_named_without_quoting_credentials() {
        for (text, expected) in [
            ("mirror: {}", "mirrors"),
            ("mirrors: {a.test: {endpoints: [b]}}", "`endpoint` or"),
            ("mirrors: {'https://a.test': {}}", "without a scheme"),
            ("mirrors: {'*.test': {}}", "HOST:PORT"),
            ("mirrors: {a.test: {endpoint: ['ftp://b']}}", "https://HOST"),
            ("mirrors: {a.test: {endpoint: ['https://u:hunter2@b']}}", "under configs"),
            ("mirrors: {a.test: {rewrite: {'(': b}}}", "regular expression"),
            ("configs: {a.test: {auth: {password: hunter2, user: u}}}", "username"),
            ("configs: {a.test: {auth: {password: hunter2}}}", "both username and password"),
            ("configs: {a.test: {auth: {auth: hunter2}}}", "base64"),
            ("configs: {a.test: {auth: hunter2}}", "line 1"),
            ("configs: {a.test: {tls: {cert_file: c}}}", "key_file"),
        ] {
            let error = Registries::parse(text, Path::new("/")).err().expect(text);
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
        for empty in ["", "# nothing yet\n", "mirrors:\nconfigs:\n"] {
            assert!(Registries::parse(empty, Path::new("/")).unwrap().mirrors.is_empty());
        }
    }
}
