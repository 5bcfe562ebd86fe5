//! Custom resources: serves the kinds that the store's CustomResourceDefinitions define.
//!
//! Every master reads the CRDs from its replica ([`follow`]) and serves the established ones. The leader accepts names
//! and deletes a CRD's objects before the CRD ([`super::crd`]). Otherwise, custom resources take the same pipeline as
//! built-in ones.

use std::collections::BTreeMap;
use std::sync::{Arc, atomic::Ordering};

use api::apiextensions::v1::custom_resource_definition::KIND;
use api::custom::{Compiler, Definition};
use api::{Object, stored::StoredObject};
use futures_util::StreamExt;

use crate::{conversion::Converter, discovery::catalog::Custom, server::Server, watch::source::SourceEvent};

/// The definitions with what was made of them. Only the task that follows the store has it.
#[derive(Default)]
struct Registry {
    compiler: Compiler,
    definitions: BTreeMap<String, Arc<Object>>,
    served: BTreeMap<String, Vec<Custom>>,
    converters: BTreeMap<String, Arc<Converter>>,
}

impl Registry {
    fn apply(&mut self, server: &Server, stored: &StoredObject) {
        let name = stored.header().name.to_string();
        let object = match stored.to_object(KIND.ty) {
            Ok(object) => Arc::new(object),
            Err(error) => return tracing::error!(%error, name, "a CustomResourceDefinition cannot be read"),
        };
        let definition = Definition::new(&object);
        let same = self.definitions.get(&name).is_some_and(|old| {
            old.at("spec") == object.at("spec")
                && old.at("status") == object.at("status")
                && old.is_deleting() == object.is_deleting()
        });
        if !same {
            let served = if definition.is_established() { self.compile(&definition) } else { Vec::new() };
            self.served.insert(name.clone(), served);
            match definition.conversion_webhook().filter(|_| definition.is_established()) {
                Some(webhook) => {
                    let (kinds, surroundings) =
                        (self.compiler.all_kinds(&definition), server.config.surroundings.clone());
                    let converter = Converter::new(&webhook, &kinds, &server.services, surroundings);
                    self.converters.insert(name.clone(), Arc::new(converter));
                }
                None => drop(self.converters.remove(&name)),
            }
        }
        self.definitions.insert(name, object);
    }

    fn compile(&mut self, definition: &Definition<'_>) -> Vec<Custom> {
        let kinds = self.compiler.kinds(definition);
        let schema = |kind: &api::kind::Kind| {
            let version = definition.versions().find(|version| version.name() == kind.version);
            version.map(|version| version.schema().to_string()).unwrap_or_default().into()
        };
        kinds.into_iter().map(|kind| Custom { kind, schema: schema(kind) }).collect()
    }

    fn delete(&mut self, name: &str) {
        self.served.remove(name);
        self.converters.remove(name);
        if let Some(object) = self.definitions.remove(name) {
            self.compiler.forget(&Definition::new(&object));
        }
    }

    fn reset(&mut self, server: &Server, objects: &[Arc<StoredObject>]) {
        let gone = |name: &&String| !objects.iter().any(|object| *object.header().name == ***name);
        let gone: Vec<String> = self.definitions.keys().filter(gone).cloned().collect();
        gone.iter().for_each(|name| self.delete(name));
        objects.iter().for_each(|object| self.apply(server, object));
    }

    /// Serves what there is now.
    fn publish(&self, server: &Server) {
        let all: Vec<Custom> = self.served.values().flatten().cloned().collect();
        let kinds: Vec<_> = all.iter().map(|custom| custom.kind).collect();
        // The documents are made before anything changes, and change first: whoever finds a resource served
        // (or gone) finds it told (or gone) in every document.
        server.conversions.set(self.converters.clone());
        server.custom.set_custom(all);
        server.storage.resources().set_custom(kinds);
        server.metrics.forget_deleted(server.storage.resources());
        server.custom.definitions.store(Arc::new(self.definitions.clone()));
        server.custom.changes.send_modify(|count| *count += 1);
    }
}

/// Keeps what is served as the local replica is, until shutdown.
pub(crate) async fn follow(server: Arc<Server>) {
    let Some(events) = server.hubs.source(KIND.group, KIND.version, KIND.plural, Vec::new()) else { return };
    let mut events = std::pin::pin!(events.ready_chunks(128));
    let mut registry = Registry::default();
    loop {
        let batch = tokio::select! {
            () = server.shutdown.cancelled() => return,
            batch = events.next() => batch,
        };
        let Some(batch) = batch else { return };
        for event in batch {
            match event {
                SourceEvent::Applied(object) => registry.apply(&server, &object),
                SourceEvent::Deleted(object, _) => registry.delete(&object.header().name),
                SourceEvent::Reset(objects, _) => registry.reset(&server, &objects),
            }
        }
        registry.publish(&server);
        server.readiness.definitions.store(true, Ordering::Release);
    }
}
