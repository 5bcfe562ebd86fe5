//! Answers simple `kubectl get` commands through one kept `kubectl proxy`. Each start of kubectl costs about 0.1 s of CPU time.

use std::{
    io::{self, Read as _, Write as _},
    os::unix::net::UnixStream,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};

use super::jsonpath;
use crate::eventually_blocking;

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The path of a group, whether these resources of it have namespaces, and their singular names.
const RESOURCES: &[(&str, bool, &[&str])] = &[
    ("/api/v1", false, &["namespace", "node"]),
    ("/api/v1", true, &["configmap", "event", "pod", "secret", "service", "serviceaccount"]),
    ("/apis/apps/v1", true, &["daemonset", "deployment", "statefulset"]),
    ("/apis/batch/v1", true, &["cronjob", "job"]),
    ("/apis/coordination.k8s.io/v1", true, &["lease"]),
    ("/apis/discovery.k8s.io/v1", true, &["endpointslice"]),
    ("/apis/storage.k8s.io/v1", false, &["csinode", "volumeattachment"]),
];

/// Why a [`Reader`] has no output for a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// Only kubectl knows the output.
    Unsupported,
    /// The response has a status other than 200.
    Refused,
    /// No response has arrived in time.
    Unreachable,
}

/// A `kubectl get` with `--raw`, `-o name` or `-o jsonpath`, for one common resource.
#[derive(Debug)]
pub struct Query {
    path: String,
    /// There is none for `--raw`.
    template: Option<String>,
}

impl Query {
    /// Reads kubectl's arguments, and returns `None` for any other command. Without `-n` the namespace is `default`.
    pub fn parse<'a>(words: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let mut words = words.into_iter();
        let mut operands = Vec::new();
        let mut selectors = Vec::new();
        let mut namespace = "default";
        let mut output = "";
        while let Some(word) = words.next() {
            if !word.starts_with('-') || word == "--raw" {
                operands.push(word);
                continue;
            }
            match word.split_once('=').or_else(|| Some((word, words.next()?)))? {
                ("-n" | "--namespace", value) => namespace = value,
                ("-o", value) => output = value,
                ("-l", value) => selectors.push(format!("labelSelector={value}")),
                ("--field-selector", value) => selectors.push(format!("fieldSelector={value}")),
                ("--request-timeout", _) => {}
                _ => return None,
            }
        }
        let (resource, name) = match operands[..] {
            ["get", "--raw", path] => return Some(Self { path: path.to_owned(), template: None }),
            ["get", resource] => (resource, None),
            ["get", resource, name] if selectors.is_empty() && !name.is_empty() => (resource, Some(name)),
            _ => return None,
        };
        let singular = resource.strip_suffix('s').unwrap_or(resource);
        let &(prefix, is_namespaced, _) = RESOURCES.iter().find(|(_, _, names)| names.contains(&singular))?;
        let scope = if is_namespaced { format!("/namespaces/{namespace}") } else { String::new() };
        let choice = name.map_or_else(|| format!("?{}", selectors.join("&")), |name| format!("/{name}"));
        let template = match output {
            "name" => names_template(prefix, singular, name.is_none()),
            _ => output.strip_prefix("jsonpath=")?.to_owned(),
        };
        Some(Self { path: format!("{prefix}{scope}/{singular}s{choice}"), template: Some(template) })
    }
}

/// The template that prints what `-o name` does.
fn names_template(prefix: &str, singular: &str, is_list: bool) -> String {
    let group = prefix.strip_prefix("/apis/").and_then(|rest| rest.split_once('/'));
    let group = group.map(|(group, _)| format!(".{group}")).unwrap_or_default();
    let line = format!(r#"{singular}{group}/{{.metadata.name}}{{"\n"}}"#);
    if is_list { format!("{{range .items[*]}}{line}{{end}}") } else { line }
}

/// A `kubectl proxy` on a Unix socket, which ends when this is dropped. It keeps its connection and its credentials.
#[derive(Debug)]
pub struct Reader {
    proxy: Child,
    dir: tempfile::TempDir,
}

impl Reader {
    /// Starts the proxy with this command, which has its kubeconfig and context already.
    ///
    /// # Errors
    /// When kubectl does not start, or ends at once.
    pub fn start(mut kubectl: Command) -> io::Result<Self> {
        let dir = tempfile::Builder::new().prefix("kontiki-reader-").tempdir()?;
        kubectl.args(["proxy", "--unix-socket"]).arg(dir.path().join("api"));
        let proxy = kubectl.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let mut reader = Self { proxy, dir };
        let listens = eventually_blocking(START_TIMEOUT, || match reader.proxy.try_wait()? {
            Some(_) => Ok(false),
            None => UnixStream::connect(reader.socket()).map(|_| true),
        });
        if listens { Ok(reader) } else { Err(io::Error::other(format!("{kubectl:?} has ended"))) }
    }

    /// Where the proxy listens.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join("api")
    }

    /// What kubectl would print.
    ///
    /// # Errors
    /// See [`Unanswered`].
    pub fn answer(&self, query: &Query, timeout: Duration) -> Result<String, Unanswered> {
        let response = self.request(&query.path, timeout).map_err(|_| Unanswered::Unreachable)?;
        let (head, body) = response.split_once("\r\n\r\n").ok_or(Unanswered::Unreachable)?;
        if head.split(' ').nth(1) != Some("200") {
            return Err(Unanswered::Refused);
        }
        let Some(template) = &query.template else { return Ok(body.to_owned()) };
        let mut object: Value = serde_json::from_str(body).map_err(|_| Unanswered::Unsupported)?;
        if object.get("items").is_some() {
            // kubectl makes a list of its own, without the server's metadata.
            object["metadata"] = json!({});
        }
        jsonpath::render(template, &object).ok_or(Unanswered::Unsupported)
    }

    /// With HTTP/1.0 the body has no chunks, and ends with the connection.
    fn request(&self, path: &str, timeout: Duration) -> io::Result<String> {
        let mut stream = UnixStream::connect(self.socket())?;
        stream.set_read_timeout(Some(timeout))?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\nAccept: application/json, */*\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response)?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.proxy.kill());
        drop(self.proxy.wait());
    }
}
