//! What a master adds to `/readyz` for Kontiki's own clients: the ETag of what they poll for, and heartbeats (docs/decisions/0128).

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use axum::{body::Body, response::Response};
use client::masters::{ETAG, Heartbeats};
use http::{HeaderValue, StatusCode, header};
use kontiki_pki::records;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::join::JoinService;

/// The rows that the list of masters, a node's trust and its orders are made from.
const POLLED: [&str; 5] = [
    "/registry/discovery.k8s.io/endpointslices/default/kubernetes",
    records::CREDENTIALS,
    crate::upgrade::PLAN,
    crate::upgrade::rollout::PLAN,
    crate::settings::ROW,
];
/// Computing the ETag reads a row of each node.
const ETAG_LIFE: Duration = Duration::from_millis(150);
/// The heartbeats that are sent at one instant share a look at the readiness.
const READINESS_LIFE: Duration = Duration::from_millis(10);

/// A value, and when it was computed.
struct Cached<T>(Mutex<Option<(Instant, T)>>);

impl<T: Copy> Cached<T> {
    fn get(&self, life: Duration, compute: impl FnOnce() -> T) -> T {
        let mut kept = self.0.lock();
        kept.take_if(|(at, _)| at.elapsed() >= life);
        kept.get_or_insert_with(|| (Instant::now(), compute())).1
    }
}

pub(crate) struct Probes {
    service: Arc<JoinService>,
    heartbeats: Heartbeats,
    etag: Cached<u64>,
    is_ready: Cached<bool>,
}

impl Probes {
    pub(crate) fn new(service: Arc<JoinService>) -> Arc<Self> {
        let etag = Cached(Mutex::default());
        let is_ready = Cached(Mutex::default());
        Arc::new(Self { service, heartbeats: Heartbeats::default(), etag, is_ready })
    }

    fn etag(&self) -> u64 {
        self.etag.get(ETAG_LIFE, || {
            let (JoinService { store, .. }, mut hasher) = (&*self.service, DefaultHasher::new());
            let view = store.view();
            let pages = POLLED.iter().filter_map(|prefix| records::rows(&view, prefix).ok());
            pages.flatten().for_each(|row| row.mod_revision.hash(&mut hasher));
            (self.service.keys().rotation.epoch, store.feature_level()).hash(&mut hasher);
            hasher.finish()
        })
    }

    /// Adds the ETag to the API's response. With `goes_on`, a success is followed by heartbeats for as long as that returns true.
    pub(crate) fn complete(
        self: &Arc<Self>,
        response: &mut Response,
        is_padded: bool,
        goes_on: Option<impl Fn() -> bool + Send + 'static>,
    ) {
        let probes = self.clone();
        let etag = self.etag();
        response.headers_mut().insert(ETAG, etag.into());
        if is_padded {
            response.headers_mut().insert(Heartbeats::PADDING, Heartbeats::padding());
        }
        let Some(goes_on) = goes_on.filter(|_| response.status() == StatusCode::OK) else { return };
        let is_unchanged = move || {
            let is_ready = probes.is_ready.get(READINESS_LIFE, || probes.service.api.is_ready());
            is_ready && probes.etag() == etag && goes_on()
        };
        response.headers_mut().remove(header::CONTENT_LENGTH);
        response.headers_mut().insert(Heartbeats::HEADER, HeaderValue::from_static("follow"));
        let heartbeats = self.heartbeats.stream(is_unchanged);
        *response.body_mut() =
            if is_padded { Body::from_stream(Heartbeats::padded(heartbeats)) } else { Body::from_stream(heartbeats) };
    }
}
