//! Reads the kubeconfig that describes an authentication, authorization or audit webhook.
//!
//! [`read`] embeds the files that the current context names, so that one text holds everything: a change of it is a change of the
//! settings, and a backup can store it. [`Webhook::parse`] then checks that text and turns it into an address and credentials.
//!
//! A field that would have no effect is refused, and no error quotes a credential. No server is contacted.

use std::{path::Path, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderValue, Uri};
use kube::config::{AuthInfo, Cluster};
use rustls::{
    InconsistentKeys,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    sign::CertifiedKey,
};
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::{Map, Value, json};

use super::{Tls, tls};
use crate::config::file::{self, ConfigError};

const CA: &str = "certificate-authority-data";
const CERTIFICATE: &str = "client-certificate-data";
const KEY: &str = "client-key-data";
const OF_CLUSTER: [&str; 6] =
    ["server", CA, "insecure-skip-tls-verify", "tls-server-name", "disable-compression", "extensions"];
const OF_USER: [&str; 6] = [CERTIFICATE, KEY, "token", "username", "password", "extensions"];

/// Checks a webhook's kubeconfig, and returns it with the files that it names embedded. It contacts no server.
///
/// # Errors
/// What is wrong with it or with those files.
pub fn read_webhook_config(path: &Path) -> Result<String, ConfigError> {
    let checked = read(path).and_then(|text| Webhook::parse(&text).map(|_| text));
    checked.map_err(|reason| ConfigError::in_file(path, reason))
}

/// The file's own text, unless it names other files.
pub(super) fn read(path: &Path) -> Result<String, String> {
    let own = file::read(path)?;
    let ((mut cluster, mut user), mut embeds) = (current(&own)?, false);
    let mut embed = |field: &str, name: Option<String>, inline: &str| {
        let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(None) };
        if !inline.is_empty() {
            return Err(format!("{field} and {field}-data are both given: remove one of them"));
        }
        let named = path.parent().unwrap_or(path).join(name);
        let content = file::read(&named).map_err(|reason| format!("{field}: {}: {reason}", named.display()))?;
        let content = if field == "tokenFile" { content.trim().to_owned() } else { BASE64_STANDARD.encode(content) };
        if content.is_empty() {
            return Err(format!("{field}: {} is empty", named.display()));
        }
        embeds = true;
        Ok(Some(content))
    };
    let (authority, certificate) = (&mut cluster.certificate_authority_data, &mut user.client_certificate_data);
    *authority =
        embed("certificate-authority", cluster.certificate_authority.take(), text(authority))?.or(authority.take());
    *certificate =
        embed("client-certificate", user.client_certificate.take(), text(certificate))?.or(certificate.take());
    let key = embed("client-key", user.client_key.take(), secret(&user.client_key_data))?;
    user.client_key_data = key.map(Into::into).or(user.client_key_data);
    // As in Kubernetes, only a token may be given both ways, and then the file counts.
    user.token = embed("tokenFile", user.token_file.take(), "")?.map(Into::into).or(user.token);
    let whole = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "webhook",
        "contexts": [{ "name": "webhook", "context": { "cluster": "webhook", "user": "webhook" } }],
        "clusters": [{ "name": "webhook", "cluster": cluster }],
        "users": [{ "name": "webhook", "user": user }],
    });
    Ok(if embeds { format!("{whole:#}\n") } else { own })
}

/// The cluster and the user of the current context. As in Kubernetes, an absent name is the empty one.
fn current(document: &str) -> Result<(Cluster, AuthInfo), String> {
    let file = client_base::kubeconfig::parse(document).map_err(|error| error.to_string())?;
    let context = file.contexts.into_iter().find(|entry| entry.name == text(&file.current_context));
    let context = context.and_then(|entry| entry.context).unwrap_or_default();
    let cluster = file.clusters.into_iter().find(|entry| entry.name == context.cluster);
    let cluster = cluster
        .ok_or("it must be a kubeconfig whose current-context names a context, and that context one of its clusters")?;
    let user = file.auth_infos.into_iter().find(|entry| entry.name == text(&context.user));
    let mut user = user.and_then(|entry| entry.auth_info).unwrap_or_default();
    // Templates leave `exec: {}` behind.
    user.exec.take_if(|exec| exec.command.is_none());
    Ok((cluster.cluster.unwrap_or_default(), user))
}

/// The first field of an entry that is neither empty nor among `supported`.
fn unsupported(entry: &Value, supported: &[&str]) -> Option<String> {
    let is_empty = |value: &Value| value.is_null() || value == "" || value.as_object().is_some_and(Map::is_empty);
    let found = entry.as_object()?.iter().find(|(name, value)| !supported.contains(&name.as_str()) && !is_empty(value));
    found.map(|(name, _)| name.clone())
}

/// As in Kubernetes, an absent field is the same as an empty one.
fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

fn secret(field: &Option<SecretString>) -> &str {
    field.as_ref().map_or("", |secret| secret.expose_secret())
}

fn decode(name: &str, data: &str) -> Result<Vec<u8>, String> {
    let joined: String = data.split_whitespace().collect();
    BASE64_STANDARD.decode(joined).map_err(|_| format!("{name} must be PEM in base64, as `base64 -w0 FILE` prints it"))
}

/// Where a webhook is, and what is presented to it.
pub(super) struct Webhook {
    /// Without brackets.
    pub(super) host: String,
    pub(super) port: u16,
    /// For the header `Host`.
    pub(super) authority: HeaderValue,
    /// With the query.
    pub(super) path: String,
    /// `None` for plain HTTP.
    pub(super) tls: Option<Tls>,
    pub(super) server_name: ServerName<'static>,
    pub(super) authorization: Option<HeaderValue>,
    /// It has credentials, which as in Kubernetes are not sent over plain HTTP.
    pub(super) withholds_credentials: bool,
}

impl Webhook {
    /// Parses what [`read`] returns.
    pub(super) fn parse(document: &str) -> Result<Self, String> {
        let (cluster, user) = current(document)?;
        if let Some(field) = unsupported(&json!(cluster), &OF_CLUSTER) {
            return Err(format!("the cluster's field {field:?} is not supported for a webhook: remove it"));
        }
        if let Some(field) = unsupported(&json!(user), &OF_USER) {
            let fix = "remove it; a user can have client-certificate and client-key, token, tokenFile, or username and password";
            return Err(format!("the user's field {field:?} is not supported for a webhook: {fix}"));
        }
        let malformed = "server must be a URL such as https://webhook.example.com:8443/path";
        let uri: Uri = text(&cluster.server).parse().map_err(|_| malformed)?;
        let (Some(scheme @ ("http" | "https")), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err(malformed.to_owned());
        };
        if authority.as_str().contains('@') {
            return Err("server has credentials in its URL: move them to the user's username and password".to_owned());
        }
        let is_secure = scheme == "https";
        let usual_port = (authority.as_str() == authority.host()).then_some(if is_secure { 443 } else { 80 });
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        let name = Some(text(&cluster.tls_server_name)).filter(|name| !name.is_empty()).unwrap_or(host);
        let (tls, authorization) = (read_tls(&cluster, &user)?, read_authorization(&user)?);
        Ok(Self {
            host: host.to_owned(),
            port: authority.port_u16().or(usual_port).ok_or(malformed)?,
            authority: HeaderValue::from_str(authority.as_str()).map_err(|_| malformed)?,
            path: uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path())),
            server_name: ServerName::try_from(name.to_owned())
                .map_err(|_| format!("{name:?} is neither a DNS name nor an IP address"))?,
            withholds_credentials: !is_secure && (tls.identity.is_some() || authorization.is_some()),
            tls: is_secure.then_some(tls),
            authorization: authorization.filter(|_| is_secure),
        })
    }
}

fn read_tls(cluster: &Cluster, user: &AuthInfo) -> Result<Tls, String> {
    let skip_verify = cluster.insecure_skip_tls_verify.unwrap_or_default();
    let ca_bundle = decode(CA, text(&cluster.certificate_authority_data))?;
    let settings = Tls { ca_bundle, skip_verify, identity: read_identity(user)? };
    if skip_verify && !settings.ca_bundle.is_empty() {
        return Err("certificate-authority has no effect with insecure-skip-tls-verify: remove one of them".to_owned());
    }
    tls::connector(&settings).map_err(|_| "certificate-authority must hold a PEM certificate")?;
    Ok(settings)
}

fn read_identity(user: &AuthInfo) -> Result<Option<Arc<CertifiedKey>>, String> {
    let certificates = decode(CERTIFICATE, text(&user.client_certificate_data))?;
    let key = decode(KEY, secret(&user.client_key_data))?;
    if certificates.is_empty() && key.is_empty() {
        return Ok(None);
    }
    let chain: Vec<_> = CertificateDer::pem_slice_iter(&certificates).map_while(Result::ok).collect();
    if chain.is_empty() {
        return Err("client-certificate must hold a PEM certificate".to_owned());
    }
    let keys = tls_provider::provider().key_provider;
    let key = PrivateKeyDer::from_pem_slice(&key).ok().and_then(|key| keys.load_private_key(key).ok());
    let key = key.ok_or("client-key must hold an unencrypted PEM key: RSA of 2048 bits or more, ECDSA or Ed25519")?;
    let identity = CertifiedKey::new(chain, key);
    // A certificate of X.509 version 1 cannot be compared here, and the webhook may well accept it.
    match identity.keys_match() {
        Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            Err("client-key is not the key of client-certificate".to_owned())
        }
        _ => Ok(Some(Arc::new(identity))),
    }
}

fn read_authorization(user: &AuthInfo) -> Result<Option<HeaderValue>, String> {
    let value = match (secret(&user.token).trim(), text(&user.username), secret(&user.password)) {
        ("", "", "") => return Ok(None),
        (token, "", "") => format!("Bearer {token}"),
        ("", name, password) => format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}"))),
        _ => return Err("the user has a token and a username or password: remove one of them".to_owned()),
    };
    let mut value = HeaderValue::from_str(&value).map_err(|_| "the token must be one line of printable characters")?;
    value.set_sensitive(true);
    Ok(Some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(cluster: &str, user: &str) -> String {
        format!(
            "clusters: [{{name: c, cluster: {{{cluster}}}}}]\nusers: [{{name: u, user: {{{user}}}}}]\n\
             contexts: [{{name: x, context: {{cluster: c, user: u}}}}]\ncurrent-context: x\n"
        )
    }

    #[test]
    fn files_are_read_as_people_write_them() {
        let falco = "apiVersion: v1\r\nkind: Config\r\nclusters:\r\n- cluster:\r\n    server: http://[::1]:9765/k8s-audit\r\n  \
                     name: falco\r\ncontexts:\r\n- context:\r\n    cluster: falco\r\n    user: \"\"\r\n  name: default\r\n\
                     current-context: default\r\npreferences: {}\r\nusers: []\r\n";
        let read = Webhook::parse(falco).unwrap();
        assert_eq!((&*read.host, read.port, &*read.path, read.tls.is_some()), ("::1", 9765, "/k8s-audit", false));

        let read = Webhook::parse("clusters: [{cluster: {server: 'https://a.example/b?c=d'}}]").unwrap();
        assert_eq!((read.port, &*read.path, read.tls.is_some()), (443, "/b?c=d", true));

        let read = Webhook::parse(&config("server: 'https://a.example'", "username: a, password: b")).unwrap();
        assert_eq!((&*read.path, read.authorization.unwrap().to_str().unwrap()), ("/", "Basic YTpi"));

        let read = Webhook::parse(&config("server: 'http://a.example'", "token: secret")).unwrap();
        assert!(read.authorization.is_none() && read.withholds_credentials);

        let empty = config("server: 'https://a.example', proxy-url: ''", "exec: {}, as-user-extra: {}, token: null");
        assert!(Webhook::parse(&empty).unwrap().authorization.is_none());
    }

    #[test]
    fn errors_name_the_field_and_quote_no_credential() {
        let server = "server: 'https://a.example'";
        for (text, expected) in [
            ("kind: Config".to_owned(), "current-context"),
            ("- a".to_owned(), "current-context"),
            ("token: 'secret\nb: [".to_owned(), "not YAML"),
            (config("server: a.example", ""), "must be a URL"),
            (config("server: 'https://a.example:99999'", ""), "must be a URL"),
            (config("server: 'https://a:secret@a.example'", ""), "username and password"),
            (config(&format!("{server}, proxy-url: 'http://b.example'"), ""), "\"proxy-url\" is not supported"),
            (config(&format!("{server}, {CA}: YQ=="), ""), "must hold a PEM certificate"),
            (config(&format!("{server}, {CA}: YQ==, insecure-skip-tls-verify: true"), ""), "remove one"),
            (config(server, "exec: {command: a}"), "\"exec\" is not supported"),
            (config(server, "insecure-skip-tls-verify: true"), "not supported for a webhook: remove it"),
            (config(server, "token: [secret]"), "token: it must be text"),
            (config(server, "token: secret, username: a"), "remove one"),
            (config(server, "client-key-data: secret!"), "PEM in base64"),
            (config(server, "client-key-data: YQ=="), "client-certificate must hold"),
        ] {
            let error = Webhook::parse(&text).err().unwrap();
            assert!(error.contains(expected) && !error.contains("secret"), "{text}: {error}");
        }
    }

    #[test]
    fn named_files_are_embedded() {
        let dir = tempfile::tempdir().unwrap();
        let (path, server) = (dir.path().join("config"), "server: 'https://a.example'");
        std::fs::write(&path, config(server, "token: a")).unwrap();
        assert_eq!(read_webhook_config(&path).unwrap(), config(server, "token: a"));

        std::fs::write(&path, config(server, "tokenFile: token")).unwrap();
        let error = read_webhook_config(&path).unwrap_err().to_string();
        assert!(error.contains(&format!("tokenFile: {}", dir.path().join("token").display())), "{error}");
        std::fs::write(dir.path().join("token"), "\u{feff}secret\r\n").unwrap();
        let embedded = Webhook::parse(&read_webhook_config(&path).unwrap()).unwrap();
        assert_eq!(embedded.authorization.unwrap(), "Bearer secret");

        std::fs::write(&path, config(&format!("{server}, certificate-authority: token, {CA}: YQ=="), "")).unwrap();
        let error = read_webhook_config(&path).unwrap_err().to_string();
        assert!(error.contains("certificate-authority and certificate-authority-data are both given"), "{error}");
    }
}
