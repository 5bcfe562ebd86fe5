//! Follows the APIServices of the local replica, and starts a checker for each one that names a Service.
//!
//! Every master checks for itself ([`check`]), since it needs the discovery documents anyway. Only the leader writes the
//! condition ([`status`]), so masters that disagree do not make it flap.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use api::groups::apiregistration::v1::api_service::KIND;
use apimachinery::{
    Object,
    collect::CollectMap as _,
    stored::StoredObject,
    view::{View as _, apiregistration::v1::APIService},
};
use futures_util::{FutureExt as _, StreamExt};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use crate::{
    discovery::remote::Remote,
    remote::aggregation::{Backend, LOCAL, Spec, State, condition},
    remote::service_dialer::{Target, Tls},
    server::Server,
    watch::source::SourceEvent,
};

mod check;
pub(crate) mod status;

/// The APIServices that name a Service, by name.
type Registered = BTreeMap<String, (Spec, Object)>;

/// Keeps [`Server::aggregation`] as the local replica is, until shutdown.
pub(crate) async fn follow(server: Arc<Server>) {
    let Some(events) = server.hubs.source(KIND.group, KIND.version, KIND.plural) else { return };
    let mut events = std::pin::pin!(events);
    let mut front_proxy = server.aggregation.front_proxy.subscribe();
    let mut registered = Registered::new();
    loop {
        let event = tokio::select! {
            () = server.shutdown.cancelled() => return,
            Ok(()) = front_proxy.changed() => None,
            event = events.next() => match event {
                Some(event) => Some(event),
                None => return,
            },
        };
        let written = match &event {
            Some(SourceEvent::Applied(object) | SourceEvent::Deleted(object, _)) => {
                registered.remove(&*object.header().name);
                Some(&*object.header().name)
            }
            Some(SourceEvent::Reset(..)) | None => None,
        };
        match &event {
            Some(SourceEvent::Applied(object)) => registered.extend(read(object)),
            Some(SourceEvent::Reset(objects, _)) => {
                registered = objects.iter().filter_map(|one| read(one)).collect_map()
            }
            Some(SourceEvent::Deleted(..)) | None => {}
        }
        update(&server, &registered, written, event.is_none());
        if event.is_some() {
            server.aggregation.loaded.store(true, Ordering::Release);
        }
    }
}

fn read(stored: &StoredObject) -> Option<(String, (Spec, Object))> {
    let object = stored.to_object(APIService::TYPE).ok()?;
    Some((object.name().to_owned(), (Spec::of(APIService::of(&object))?, object)))
}

/// Makes the backends match the APIServices. With `renew`, all get a client with the present certificate.
fn update(server: &Arc<Server>, registered: &Registered, written: Option<&str>, renew: bool) {
    let before = server.aggregation.backends.load_full();
    let (mut backends, mut fresh) = (BTreeMap::new(), Vec::new());
    for (name, (spec, object)) in registered {
        let api_service = APIService::of(object);
        let backend = match before.get(name) {
            Some(known) if known.spec == *spec && !renew => known.clone(),
            former => {
                let backend = backend(server, spec, former.map(Arc::as_ref));
                fresh.push(backend.clone());
                backend
            }
        };
        let mut state = backend.state.lock();
        state.reported_available =
            condition(api_service).is_some_and(|it| it.status() == "True" && it.reason() != LOCAL);
        state.remote.group_priority = api_service.spec().group_priority_minimum();
        state.remote.version_priority = api_service.spec().version_priority();
        if written == Some(name.as_str()) {
            state.written = Instant::now();
            backend.wake.notify_one();
        }
        drop(state);
        backends.insert(name.clone(), backend);
    }
    let is_kept = |name: &String, old: &Arc<Backend>| backends.get(name).is_some_and(|new| Arc::ptr_eq(new, old));
    before.iter().filter(|(name, old)| !is_kept(name, old)).for_each(|(_, old)| old.retired.cancel());
    server.aggregation.backends.store(Arc::new(backends));
    for backend in fresh {
        server.tasks.spawn(check::run(server.clone(), backend).boxed());
    }
    publish(server);
}

/// A backend keeps the documents of the one that it replaces, so that discovery has no gap when a certificate changes.
fn backend(server: &Server, spec: &Spec, former: Option<&Backend>) -> Arc<Backend> {
    let identity = server.aggregation.front_proxy.borrow().as_ref().map(|proxy| proxy.identity.clone());
    let target = Target::Service { namespace: spec.namespace.clone(), name: spec.service.clone(), port: spec.port };
    let tls = Tls { ca_bundle: spec.ca_bundle.clone(), skip_verify: spec.skip_verify, identity };
    let remote = match former {
        Some(former) => former.state.lock().remote.clone(),
        None => Remote { group: spec.group.clone(), version: spec.version.clone(), ..Remote::default() },
    };
    let retired = server.shutdown.child_token();
    let requests = retired.child_token();
    let state = State { written: Instant::now(), reported_available: false, verdict: None, remote, requests };
    let client = server.services.client(target, &tls);
    Arc::new(Backend { spec: spec.clone(), client, retired, wake: Notify::new(), state: Mutex::new(state) })
}

/// Shows the present state in discovery and metrics, and then tells the leader's writer of conditions.
fn publish(server: &Server) {
    server.custom.set_remote(|| {
        let backends = server.aggregation.backends.load();
        server.metrics.set_api_services(
            backends.iter().filter_map(|(name, backend)| {
                Some((name.clone(), backend.state.lock().verdict.as_ref()?.is_available()))
            }),
        );
        backends.values().map(|backend| backend.state.lock().remote.clone()).collect()
    });
    server.aggregation.changes.send_replace(());
}
