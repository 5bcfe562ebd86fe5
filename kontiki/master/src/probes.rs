//! What a master adds to `/readyz` for Kontiki's own clients: the edition of what they poll for, and beats (docs/decisions/0128).

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use axum::{body::Body, response::Response};
use client::masters::{Beats, EDITION};
use http::{HeaderValue, StatusCode, header};
use kontiki_pki::records;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::join::JoinService;

/// The rows that the list of masters, a node's trust and its orders are made from.
const POLLED: [&str; 3] =
    ["/registry/discovery.k8s.io/endpointslices/default/kubernetes", records::CREDENTIALS, crate::upgrade::PLAN];
/// Computing the edition reads a row of each node.
const EDITION_LIFE: Duration = Duration::from_millis(150);
/// The beats that are sent at one instant share a look at the readiness.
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
    beats: Beats,
    edition: Cached<u64>,
    is_ready: Cached<bool>,
}

impl Probes {
    pub(crate) fn new(service: Arc<JoinService>) -> Arc<Self> {
        let (edition, is_ready) = (Cached(Mutex::default()), Cached(Mutex::default()));
        Arc::new(Self { service, beats: Beats::default(), edition, is_ready })
    }

    fn edition(&self) -> u64 {
        self.edition.get(EDITION_LIFE, || {
            let (JoinService { store, .. }, mut hasher) = (&*self.service, DefaultHasher::new());
            let view = store.view();
            let pages = POLLED.iter().filter_map(|prefix| view.prefix(prefix.as_bytes(), b"", usize::MAX, 0).ok());
            pages.flat_map(|page| page.kvs).for_each(|row| row.mod_revision.hash(&mut hasher));
            (self.service.keys().rotation.epoch, store.feature_level()).hash(&mut hasher);
            hasher.finish()
        })
    }

    /// Adds the edition to the API's response. With `goes_on`, a success is followed by beats for as long as that returns true.
    pub(crate) fn complete(
        self: &Arc<Self>,
        response: &mut Response,
        is_padded: bool,
        goes_on: Option<impl Fn() -> bool + Send + 'static>,
    ) {
        let (probes, edition) = (self.clone(), self.edition());
        response.headers_mut().insert(EDITION, edition.into());
        if is_padded {
            response.headers_mut().insert(Beats::PADDING, Beats::padding());
        }
        let Some(goes_on) = goes_on.filter(|_| response.status() == StatusCode::OK) else { return };
        let is_unchanged = move || {
            let is_ready = probes.is_ready.get(READINESS_LIFE, || probes.service.api.is_ready());
            is_ready && probes.edition() == edition && goes_on()
        };
        response.headers_mut().remove(header::CONTENT_LENGTH);
        response.headers_mut().insert(Beats::HEADER, HeaderValue::from_static("follow"));
        let beats = self.beats.stream(is_unchanged);
        *response.body_mut() =
            if is_padded { Body::from_stream(Beats::padded(beats)) } else { Body::from_stream(beats) };
    }
}
