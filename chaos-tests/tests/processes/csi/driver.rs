//! A CSI driver that bind-mounts one directory, checks the order of the calls that it gets, and can leave one without a response.
//!
//! It reads and writes protobuf by field number, so it shares no message definition with the agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::State,
    http::{HeaderMap, Uri},
    response::Response,
};
use http_body_util::StreamBody;
use hyper::body::Frame;
use nix::mount::{MsFlags, mount, umount};

pub(super) const NAME: &str = "test.csi.example.com";
const ENDPOINT: &str = "/var/lib/kubelet/plugins/csi.sock";

/// A protobuf message: numbers as `Ok`, anything with a length as `Err`.
#[derive(Clone, Debug, Default)]
pub(super) struct Message(Vec<(u64, Result<u64, Vec<u8>>)>);

fn take_varint(bytes: &mut &[u8]) -> u64 {
    let length = bytes.iter().position(|byte| byte & 0x80 == 0).expect("a varint ends") + 1;
    let (digits, rest) = bytes.split_at(length);
    *bytes = rest;
    digits.iter().rev().fold(0, |value, byte| (value << 7) | u64::from(byte & 0x7f))
}

fn put_varint(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
}

impl Message {
    fn decode(mut bytes: &[u8]) -> Self {
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            let (key, value) = (take_varint(&mut bytes), take_varint(&mut bytes));
            let length = usize::try_from(value).expect("a length");
            let content = (key & 7 == 2).then(|| bytes.split_off(..length).expect("a whole field").to_vec());
            fields.push((key >> 3, content.map_or(Ok(value), Err)));
        }
        Self(fields)
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (number, value) in &self.0 {
            put_varint(&mut bytes, (number << 3) | if value.is_ok() { 0 } else { 2 });
            put_varint(&mut bytes, value.clone().unwrap_or_else(|content| content.len() as u64));
            bytes.extend(value.clone().err().unwrap_or_default());
        }
        bytes
    }

    fn with(mut self, number: u64, content: impl Into<Vec<u8>>) -> Self {
        self.0.push((number, Err(content.into())));
        self
    }

    fn with_number(mut self, number: u64, value: u64) -> Self {
        self.0.push((number, Ok(value)));
        self
    }

    fn contents(&self, number: u64) -> Vec<Vec<u8>> {
        self.0.iter().filter(|field| field.0 == number).filter_map(|field| field.1.clone().err()).collect()
    }

    pub(super) fn number(&self, number: u64) -> u64 {
        self.0.iter().find(|field| field.0 == number).and_then(|field| field.1.clone().ok()).unwrap_or(0)
    }

    pub(super) fn text(&self, number: u64) -> String {
        String::from_utf8(self.contents(number).concat()).expect("UTF-8")
    }

    pub(super) fn inner(&self, number: u64) -> Self {
        Self::decode(&self.contents(number).concat())
    }

    pub(super) fn map(&self, number: u64) -> BTreeMap<String, String> {
        let entries = self.contents(number).into_iter().map(|entry| Self::decode(&entry));
        entries.map(|entry| (entry.text(1), entry.text(2))).collect()
    }
}

/// What the driver has seen.
#[derive(Default)]
pub(super) struct Seen {
    kubelet_dir: PathBuf,
    data: PathBuf,
    /// The calls that change something, without `Node` and `Volume` in their names.
    pub(super) calls: Vec<String>,
    /// The latest request of each.
    pub(super) requests: BTreeMap<String, Message>,
    pub(super) violations: Vec<String>,
    /// The next call of this name takes effect and gets no response.
    pub(super) trap: Option<&'static str>,
    pub(super) is_registered: bool,
    /// Volume ID and path.
    pub(super) mounts: BTreeSet<(String, String)>,
}

impl Seen {
    fn on_node(&self, path: &str) -> PathBuf {
        self.kubelet_dir.join(path.strip_prefix("/var/lib/kubelet/").expect("a path that a driver's pod can see"))
    }

    fn mount(&mut self, id: String, source: &Path, path: String) {
        let target = self.on_node(&path);
        if self.mounts.insert((id, path)) {
            fs::create_dir_all(&target).expect("the mount point");
            mount(Some(source), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>).expect("a bind mount");
        }
    }

    fn unmount(&mut self, id: String, path: String) -> nix::Result<()> {
        let key = (id, path);
        if self.mounts.contains(&key) {
            umount(&self.on_node(&key.1))?;
            self.mounts.remove(&key);
        }
        Ok(())
    }

    fn require(&mut self, holds: bool, rule: &str) {
        if !holds {
            self.violations.push(format!("{rule}, after {:?}", self.calls));
        }
    }

    fn change(&mut self, call: &str, request: &Message) -> nix::Result<()> {
        let id = request.text(1);
        match call {
            "Stage" => {
                self.require(self.on_node(&request.text(3)).is_dir(), "the agent creates the staging directory");
                self.mount(id, &self.data.clone(), request.text(3));
            }
            "Publish" => {
                let (staging, is_inline) = (request.text(3), id.starts_with("csi-"));
                let is_staged = self.mounts.contains(&(id.clone(), staging.clone()));
                self.require(is_staged != is_inline, "a volume is staged before it is published, unless it is inline");
                let source = if is_staged { self.on_node(&staging) } else { self.data.clone() };
                self.mount(id, &source, request.text(4));
            }
            "Expand" => self.require(self.mounts.contains(&(id, request.text(2))), "a mounted volume is expanded"),
            "Unstage" => {
                let is_unused = self.mounts.iter().all(|(of, path)| *of != id || *path == request.text(2));
                self.require(is_unused, "a volume is unpublished before it is unstaged");
                self.unmount(id, request.text(2))?;
            }
            "Unpublish" => self.unmount(id, request.text(2))?,
            other => self.require(false, &format!("{other} is unexpected")),
        }
        Ok(())
    }

    /// The response and its gRPC code; `None` for a call that is trapped.
    fn respond(&mut self, method: &str, request: Message) -> Option<(Message, u16)> {
        let new = Message::default;
        let response = match method {
            "GetInfo" => new().with(1, "CSIPlugin").with(2, NAME).with(3, ENDPOINT).with(4, "1.0.0"),
            "NotifyRegistrationStatus" => {
                self.is_registered = request.number(1) == 1;
                new()
            }
            "NodeGetCapabilities" => [1, 2, 3].into_iter().fold(new(), |all, capability| {
                all.with(1, new().with(1, new().with_number(1, capability).encode()).encode())
            }),
            "NodeGetInfo" => {
                let topology = new().with(1, new().with(1, "example.com/rack").with(2, "r7").encode());
                new().with(1, "node-id").with_number(2, 5).with(3, topology.encode())
            }
            "NodeGetVolumeStats" => new()
                .with(1, new().with_number(1, 700).with_number(2, 1000).with_number(3, 300).with_number(4, 1).encode()),
            _ => {
                let call = method.trim_start_matches("Node").trim_end_matches("Volume");
                if self.change(call, &request).is_err() {
                    // Internal: the mount was busy for a moment.
                    return Some((new(), 13));
                }
                self.calls.push(call.to_owned());
                self.requests.insert(call.to_owned(), request);
                if self.trap.take_if(|trap| *trap == call).is_some() {
                    return None;
                }
                new()
            }
        };
        Some((response, 0))
    }
}

async fn serve(State(seen): State<Arc<Mutex<Seen>>>, uri: Uri, body: Bytes) -> Response {
    let method = uri.path().rsplit('/').next().unwrap_or_default();
    let response = seen.lock().expect("no call has panicked").respond(method, Message::decode(&body[5..]));
    let Some((message, code)) = response else { return std::future::pending().await };
    let message = message.encode();
    let length = u32::try_from(message.len()).expect("a short message");
    let framed = [&[0_u8][..], &length.to_be_bytes()[..], &message[..]].concat();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", code.into());
    let frames = [Frame::data(Bytes::from(framed)), Frame::trailers(trailers)].map(Ok::<_, std::io::Error>);
    Response::new(Body::new(StreamBody::new(futures_util::stream::iter(frames))))
}

/// It serves until it is dropped.
pub(super) struct Driver {
    seen: Arc<Mutex<Seen>>,
    _runtime: tokio::runtime::Runtime,
}

impl Driver {
    /// Every volume is the directory `data`.
    pub(super) fn start(kubelet_dir: &Path, data: &Path) -> Self {
        let seen = Seen { kubelet_dir: kubelet_dir.to_owned(), data: data.to_owned(), ..Seen::default() };
        let seen = Arc::new(Mutex::new(seen));
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        // The directory's path may be too long for a socket's address.
        let directory = fs::File::open(kubelet_dir).expect("the agent has created it");
        for socket in ["plugins/csi.sock", "plugins_registry/test-reg.sock"] {
            let _entered = runtime.enter();
            let listener = tokio::net::UnixListener::bind(format!("/proc/self/fd/{}/{socket}", directory.as_raw_fd()));
            let (listener, router) =
                (listener.expect("a socket"), Router::new().fallback(serve).with_state(seen.clone()));
            runtime.spawn(async move { axum::serve(listener, router).await });
        }
        Self { seen, _runtime: runtime }
    }

    pub(super) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("no call has panicked")
    }
}

#[test]
fn the_driver_notices_calls_in_the_wrong_order() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut seen = Seen { kubelet_dir: dir.path().to_owned(), ..Seen::default() };
    let request = Message::decode(&Message::default().with(1, "id").with(2, "/var/lib/kubelet/s").encode());
    seen.respond("NodeExpandVolume", request.clone());
    seen.mounts.insert(("id".to_owned(), "/var/lib/kubelet/target".to_owned()));
    seen.respond("NodeUnstageVolume", request);
    assert_eq!(seen.violations.len(), 2, "{:?}", seen.violations);
}
