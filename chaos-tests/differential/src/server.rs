//! A running API server, and a connection to it for each user.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use serde_json::{Value, json};
use testing::kubernetes::Process;

use crate::{
    case::{Body, Encoding, INVALID_BYTE, Step},
    error::{Error, Result, in_file},
    http::{Client, Request, Response},
    users,
};

/// How long a server may take to start, or to finish a deletion, on a busy machine.
const DEADLINE: Duration = Duration::from_secs(120);

/// How long the client waits for the servers' caches, which follow a write after a moment, and for a watch's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    Fast,
    Patient,
}

pub(crate) struct Server {
    pub(crate) name: &'static str,
    /// The UID that each placeholder stands for on this server.
    pub(crate) uids: BTreeMap<String, String>,
    /// The world's objects as this server has them, normalized.
    pub(crate) world: Vec<Value>,
    port: u16,
    /// The directory with the CA that both servers trust.
    pki: PathBuf,
    log: PathBuf,
    clients: HashMap<String, Client>,
    tokens: HashMap<String, String>,
    _processes: Vec<Process>,
}

impl Server {
    pub(crate) fn new(name: &'static str, port: u16, pki: &Path, log: &Path, processes: Vec<Process>) -> Self {
        Self {
            name,
            uids: BTreeMap::new(),
            world: Vec::new(),
            port,
            pki: pki.to_owned(),
            log: log.to_owned(),
            clients: HashMap::new(),
            tokens: HashMap::new(),
            _processes: processes,
        }
    }

    /// The same server, with connections of its own. It does not keep the server running.
    pub(crate) fn connect(&self) -> Self {
        Self::new(self.name, self.port, &self.pki, &self.log, Vec::new())
    }

    pub(crate) fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// Repeats the check until it returns true. `subject` says what it is about.
    pub(crate) fn wait_until(&mut self, subject: &str, mut check: impl FnMut(&mut Self) -> Result<bool>) -> Result<()> {
        let started = Instant::now();
        while !check(self)? {
            if started.elapsed() > DEADLINE {
                let log = fs::read_to_string(&self.log).map_err(in_file(&self.log))?;
                let lines = Vec::from_iter(log.lines());
                let log = lines[lines.len().saturating_sub(10)..].join("\n");
                return Err(Error::Timeout { server: self.name, subject: subject.to_owned(), log });
            }
            pause((started.elapsed() / 4).clamp(Duration::from_millis(2), Duration::from_millis(200)));
        }
        Ok(())
    }

    /// Sends a request that must succeed, and returns the response's object.
    pub(crate) fn require(&mut self, step: &Step) -> Result<Value> {
        let response = self.send(step, Pace::Fast)?;
        if response.is_success() {
            return Ok(response.json());
        }
        let body = response.text().into_owned();
        Err(Error::Refused { server: self.name, request: step.summary(), code: response.code, body })
    }

    /// Reads an object as the administrator.
    pub(crate) fn get(&mut self, path: &str) -> Result<Option<Value>> {
        let response = self.send(&Step::new(users::ADMINISTRATOR, "GET", path), Pace::Fast)?;
        Ok(response.is_success().then(|| response.json()))
    }

    pub(crate) fn send(&mut self, step: &Step, pace: Pace) -> Result<Response> {
        let request = self.request(step, pace)?;
        Ok(self.client(&step.user)?.send(&request))
    }

    /// Hands over each event of a watch, until the watch ends or breaks.
    pub(crate) fn watch(&mut self, step: &Step, mut on_event: impl FnMut(Value)) -> Result<()> {
        let request = self.request(step, Pace::Fast)?;
        let on_line = |line: &[u8]| on_event(serde_json::from_slice(line).unwrap_or_default());
        drop(self.client(&step.user)?.watch(&request, on_line));
        Ok(())
    }

    fn request(&mut self, step: &Step, pace: Pace) -> Result<Request> {
        let body = self.body_of(step)?;
        let mut head =
            format!("{} {} HTTP/1.1\r\nHost: kubernetes\r\nUser-Agent: test/1\r\n", step.method, step.target());
        for (name, value) in step.headers.iter().cloned().chain(self.implied_headers(step)?) {
            head += &format!("{name}: {value}\r\n");
        }

        let mut bytes = self.bytes_of(head);
        if step.is_write() {
            bytes.extend(format!("Content-Length: {}\r\n", body.len()).bytes());
        }
        bytes.extend(b"\r\n");
        bytes.extend(body);

        let silence = Duration::from_millis(if pace == Pace::Patient { 400 } else { 20 });
        Ok(Request { bytes, is_head: step.method == "HEAD", silence: step.may_be_watch().then_some(silence) })
    }

    fn implied_headers(&mut self, step: &Step) -> Result<Vec<(String, String)>> {
        let mut headers = Vec::new();
        if let Some(body) = &step.body
            && step.headers.iter().all(|(name, _)| name != "Content-Type")
        {
            let is_yaml = step.encoding == Some(Encoding::Yaml) && body.content_type() == "application/json";
            let content_type = if is_yaml { "application/yaml" } else { body.content_type() };
            headers.push(("Content-Type".to_owned(), content_type.to_owned()));
        }
        if let Some(token) = self.token_of(&step.user)? {
            headers.push(("Authorization".to_owned(), format!("Bearer {token}")));
        }
        Ok(headers)
    }

    fn body_of(&mut self, step: &Step) -> Result<Vec<u8>> {
        let mut value = match &step.body {
            None => return Ok(Vec::new()),
            Some(Body::Update { from, edits }) => {
                let mut object = self.get(from)?.unwrap_or_else(|| json!({}));
                for edit in edits {
                    edit.apply(&mut object);
                }
                object
            }
            Some(
                Body::Object(value)
                | Body::JsonPatch(value)
                | Body::MergePatch(value)
                | Body::StrategicMergePatch(value)
                | Body::Apply(value),
            ) => value.clone(),
        };

        // If a deletion has a body, Kubernetes ignores its query.
        if step.dry_run && step.method == "DELETE" && value.is_object() {
            value["dryRun"] = json!(["All"]);
        }
        let text = step.encoding.as_ref().map_or_else(|| value.to_string(), |encoding| encoding.encode(&value));
        Ok(self.bytes_of(text))
    }

    /// Replaces the placeholders.
    fn bytes_of(&self, mut text: String) -> Vec<u8> {
        if text.contains("<uid ") {
            for (placeholder, uid) in &self.uids {
                text = text.replace(placeholder, uid);
            }
        }
        Vec::from_iter(text.split(INVALID_BYTE).map(str::as_bytes)).join(&0xFF)
    }

    fn token_of(&mut self, user: &str) -> Result<Option<String>> {
        let Some((namespace, name)) = users::service_account(user) else { return Ok(None) };
        if !self.tokens.contains_key(user) {
            let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}/token");
            let request = Step::new(users::ADMINISTRATOR, "POST", &path).with_body(Body::Object(json!({ "spec": {} })));
            let response = self.require(&request)?;
            self.tokens.insert(user.to_owned(), response["status"]["token"].as_str().unwrap_or_default().to_owned());
        }
        Ok(self.tokens.get(user).cloned())
    }

    fn client(&mut self, user: &str) -> Result<&mut Client> {
        let client = match self.clients.remove(user) {
            Some(client) => client,
            None => Client::new(self.port, Arc::new(tls_config(&self.pki, user)?)),
        };
        Ok(self.clients.entry(user.to_owned()).or_insert(client))
    }
}

fn tls_config(pki: &Path, user: &str) -> Result<ClientConfig> {
    let read = |name: &str| fs::read_to_string(pki.join(name)).map_err(in_file(pki.join(name)));
    let ca = read("cluster-ca.crt")?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca.as_bytes()).flatten());

    let provider = Arc::new(tls_provider::provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = builder.with_root_certificates(roots);
    if user == users::ANONYMOUS || users::service_account(user).is_some() {
        return Ok(builder.with_no_client_auth());
    }

    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, user);
    if let Some(group) = users::group_of(user) {
        params.distinguished_name.push(DnType::OrganizationName, group);
    }
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

    let issuer = Issuer::from_ca_cert_pem(&ca, KeyPair::from_pem(&read("cluster-ca.key")?)?)?;
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, &issuer)?;
    Ok(builder.with_client_auth_cert(vec![certificate.into()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))?)
}

#[allow(clippy::disallowed_methods, reason = "the servers offer no way to wait for their caches")]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}
