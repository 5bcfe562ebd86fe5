//! How the services of this crate keep what they have read from the API for a start without a master.

use client::{HttpSource, Resource, Selection, Source as _, SourceEvent};
use futures_util::stream::BoxStream;
use http::{HeaderValue, Request};

/// The events of one list and its watch.
pub type Events = BoxStream<'static, SourceEvent>;

/// The last known lists of a node, each under the plural name of its resource.
pub trait Lists: Send + Sync {
    /// Passes `events` on and records them. If no master responds before the first, the recorded list comes first.
    fn record(&self, plural: &str, events: Events) -> Events;

    /// Drops a list that is no longer followed, and so would become outdated.
    fn forget(&self, plural: &str);
}

/// A source whose requests ask for `view`: only those fields of the objects that the agent may read for that purpose.
pub(crate) fn view_source(client: kube::Client, view: &'static str) -> HttpSource {
    let service = tower::service_fn(move |mut request: Request<kube::client::Body>| {
        request.headers_mut().insert("kontiki-view", HeaderValue::from_static(view));
        let client = client.clone();
        async move { client.send(request).await }
    });
    HttpSource::new(kube::Client::new(service, "default"))
}

/// Lists and watches one ConfigMap.
pub(crate) fn config_map_events(client: kube::Client, namespace: &str, name: &str) -> Events {
    let maps = Selection::all(Resource::new("", "v1", "configmaps")).in_namespace(namespace);
    HttpSource::new(client).list_and_watch(maps.with_fields(format!("metadata.name={name}")))
}
