//! Custom resources: serves the kinds that the store's CustomResourceDefinitions define.
//!
//! Every master reads the CRDs from its replica ([`follow`]) and serves the established ones. The leader accepts names
//! and deletes a CRD's objects before the CRD ([`super::crd`]). Otherwise, custom resources take the same pipeline as
//! built-in ones. The kinds of `kontiki.io` are compiled in the same way, from definitions that are not stored.

use std::collections::BTreeMap;
use std::sync::{Arc, atomic::Ordering};

use api::custom::{Compiler, Definition};
use api::groups::apiextensions::v1::custom_resource_definition::{KIND, settle};
use apimachinery::{
    Object,
    codec::json,
    stored::StoredObject,
    view::{View as _, apiextensions::v1::CustomResourceDefinition},
};
use futures_util::StreamExt;

use crate::{discovery::catalog::Custom, remote::conversion::Converter, server::Server, watch::source::SourceEvent};

/// The definitions with what was made of them. Only the task that follows the store has it.
#[derive(Default)]
struct Registry {
    built_in: Vec<Custom>,
    compiler: Compiler,
    /// They lack their schemas, whose trees take several times the memory of their text.
    definitions: BTreeMap<String, Arc<Object>>,
    served: BTreeMap<String, Vec<Custom>>,
    converters: BTreeMap<String, Arc<Converter>>,
}

impl Registry {
    /// A registry that has only the kinds of `kontiki.io`.
    fn new() -> Self {
        let mut registry = Self::default();
        for definition in built_in_definitions() {
            let kinds = registry.compile(&Definition::new(&definition));
            registry.built_in.extend(kinds);
        }
        registry
    }

    fn apply(&mut self, server: &Server, stored: &StoredObject) {
        let name = stored.header().name.to_string();
        let object = match stored.to_object(KIND.ty) {
            Ok(object) => object,
            Err(error) => return tracing::error!(%error, name, "a CustomResourceDefinition cannot be read"),
        };
        let definition = Definition::new(&object);
        // An earlier release has let users define such a kind.
        let is_taken =
            self.built_in.iter().any(|Custom { kind, .. }| name == format!("{}.{}", kind.plural, kind.group));
        if is_taken {
            return tracing::error!(name, "a CustomResourceDefinition has the name of a built-in kind: delete it");
        }

        let served = if definition.is_established() { self.compile(&definition) } else { Vec::new() };
        self.served.insert(name.clone(), served);
        match definition.conversion_webhook().filter(|_| definition.is_established()) {
            Some(webhook) => {
                let kinds = self.compiler.all_kinds(&definition);
                let converter = Converter::new(&webhook, &kinds, &server.services, server.config.env.clone());
                self.converters.insert(name.clone(), Arc::new(converter));
            }
            None => drop(self.converters.remove(&name)),
        }
        self.definitions.insert(name, without_schemas(object));
    }

    fn compile(&mut self, definition: &Definition<'_>) -> Vec<Custom> {
        let kinds = self.compiler.kinds(definition);
        let schema = |kind: &api::kind::Kind| {
            let version = definition.versions().find(|version| version.name() == kind.version);
            version.map_or_default(|version| version.schema().to_string()).into()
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
        let all: Vec<Custom> = self.built_in.iter().chain(self.served.values().flatten()).cloned().collect();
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

/// What the controllers keep of a definition. The catalog has the schemas as text.
pub(super) fn without_schemas(mut definition: Object) -> Arc<Object> {
    for mut version in CustomResourceDefinition::edit(&mut definition).spec().versions().iter_mut() {
        version.schema().unset();
    }
    Arc::new(definition)
}

/// The definitions of `kontiki.io`, as they would be stored once their names are accepted.
fn built_in_definitions() -> impl Iterator<Item = Object> {
    kontiki_api::definitions().into_iter().map(|definition| {
        let text = serde_json::to_vec(&definition).expect("a definition is JSON");
        let mut object = json::decode(KIND.ty, &text, json::Options::LENIENT).expect("it fits its own schema").object;
        (KIND.defaults)(&mut object.body);
        (KIND.on_create)(&mut object);
        settle(&object, std::iter::empty(), std::iter::empty(), "")
    })
}

/// Serves the built-in kinds at once. The result keeps what is served as the local replica is, until shutdown.
pub(crate) fn follow(server: Arc<Server>) -> impl Future<Output = ()> {
    let registry = Registry::new();
    registry.publish(&server);
    follow_stored(server, registry)
}

async fn follow_stored(server: Arc<Server>, mut registry: Registry) {
    let Some(events) = server.hubs.source(KIND.group, KIND.version, KIND.plural) else { return };
    let mut events = std::pin::pin!(events.ready_chunks(128));
    while let Some(Some(batch)) = server.shutdown.run_until_cancelled(events.next()).await {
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

#[cfg(test)]
mod tests {
    use apimachinery::validation::Errors;

    use super::*;

    #[test]
    fn the_built_in_definitions_are_valid_and_capture_no_common_name() {
        for definition in built_in_definitions() {
            let mut errors = Errors::default();
            (KIND.check)(&definition, &mut errors);
            assert!(errors.is_empty(), "{}: {errors:?}", definition.name());
            assert!(definition.body.items_at("spec.names.shortNames").is_empty());
            assert!(!["certificates", "backups", "restores"].contains(&definition.str_at("spec.names.plural")));
        }
    }
}
