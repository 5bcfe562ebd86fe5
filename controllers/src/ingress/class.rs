//! The built-in IngressClass, and which Ingresses the built-in controller serves.
//!
//! The class is the default only while that takes nothing away from a user's own controller.

use ::ingress::translation::Metadata;
use ::ingress::translation::ingress::Ingress;
use client::Key;
use client::built_in::Component;
use serde::Deserialize;
use serde_json::{Value, json};

use super::manifests::MANAGED_BY_LABEL;
use super::proxy::deletion;
use crate::framework::caches::Caches;
use crate::framework::caches::resources::INGRESS_CLASSES;
use crate::framework::plan::{Action, Plan};
use crate::meta::at_revision;

/// The name of the built-in IngressClass and GatewayClass.
pub(crate) const NAME: &str = "kontiki";
const CONTROLLER_NAME: &str = "kontiki.io/ingress-controller";
const DEFAULT_MARK: &str = "ingressclass.kubernetes.io/is-default-class";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Class {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    controller: String,
    parameters: Value,
}

impl Class {
    fn is_built_in(&self) -> bool {
        self.spec.controller == CONTROLLER_NAME
    }

    fn is_default(&self) -> bool {
        self.metadata.annotations.get(DEFAULT_MARK).is_some_and(|mark| mark == "true")
    }
}

/// All IngressClasses.
pub(crate) struct Classes {
    all: Vec<Class>,
    disabled: bool,
}

impl Classes {
    pub(crate) fn of(caches: &Caches) -> Self {
        let all = caches.of(&INGRESS_CLASSES).list().iter().filter_map(|entry| entry.decode().ok()).collect();
        Self { all, disabled: caches.is_disabled(Component::Ingress) }
    }

    fn named(&self, name: &str) -> Option<&Class> {
        self.all.iter().find(|class| class.metadata.name == name)
    }

    /// Whether the built-in class is about to be created. Its Ingresses must not lose their proxy meanwhile.
    pub(super) fn is_incomplete(&self) -> bool {
        !self.disabled && self.named(NAME).is_none()
    }

    /// An Ingress without a class is served if the default class is a built-in one.
    pub(crate) fn serves(&self, ingress: &Ingress) -> bool {
        let usable = |class: &Class| class.is_built_in() && class.spec.parameters.is_null();
        let defaults = || self.all.iter().filter(|class| class.is_default());
        !self.disabled
            && match ingress.class() {
                Some(name) => self.named(name).is_some_and(usable),
                None => defaults().next().is_some() && defaults().all(usable),
            }
    }

    /// Why no controller at all serves an Ingress, where that is certain enough to say.
    /// A controller that goes by the annotation needs no IngressClass, and shows itself only by giving an address.
    pub(super) fn why_unserved(&self, ingress: &Ingress, has_foreign_address: bool) -> Option<String> {
        let name = ingress.class_field().or(ingress.class().filter(|_| !has_foreign_address))?;
        let setting =
            ingress.class_field().map_or("the annotation kubernetes.io/ingress.class", |_| "ingressClassName");
        let class = self.named(name);
        match class {
            _ if self.disabled && class.map_or(name == NAME, Class::is_built_in) => {
                Some(format!("IngressClass {name} is switched off by --disable ingress"))
            }
            None if !self.disabled => {
                Some(format!("IngressClass {name} does not exist: install its controller, or set {setting} to {NAME}"))
            }
            Some(class) if class.is_built_in() && !class.spec.parameters.is_null() => {
                Some(format!("IngressClass {name} has parameters, but its controller takes none: remove them"))
            }
            _ => None,
        }
    }
}

pub(super) fn reconcile(caches: &Caches) -> Plan {
    let mut plan = Plan::default();
    let (classes, key) = (Classes::of(caches), Key::new("", NAME));
    let is_alone =
        classes.all.iter().all(|class| class.metadata.name == NAME || (class.is_built_in() && !class.is_default()));
    let Some(entry) = caches.get(&INGRESS_CLASSES, &key) else {
        if !classes.disabled {
            let annotations = if is_alone { json!({DEFAULT_MARK: "true"}) } else { json!({}) };
            let body = json!({
                "apiVersion": INGRESS_CLASSES.api_version(), "kind": "IngressClass",
                "metadata": {"name": NAME, "labels": {MANAGED_BY_LABEL: "kontiki"}, "annotations": annotations},
                "spec": {"controller": CONTROLLER_NAME},
            });
            plan.act(Action::Create { resource: INGRESS_CLASSES, body });
        }
        return plan;
    };
    let is_own = entry.object.header().label(MANAGED_BY_LABEL) == Some("kontiki");
    let Some(own) = classes.named(NAME).filter(|_| is_own) else { return plan };
    if classes.disabled {
        plan.act(deletion(&INGRESS_CLASSES, &entry));
        return plan;
    }
    let has_rival = classes.all.iter().any(|class| class.metadata.name != NAME && class.is_default());
    // A mark of "false" is the user's choice, and stays.
    let mark = if own.is_default() && has_rival {
        Value::Null
    } else if is_alone && !own.metadata.annotations.contains_key(DEFAULT_MARK) {
        json!("true")
    } else {
        return plan;
    };
    let patch = at_revision(
        json!({"metadata": {"annotations": {DEFAULT_MARK: mark}}}),
        own.metadata.resource_version.as_deref(),
    );
    plan.act(Action::Patch { resource: INGRESS_CLASSES, key, subresource: "", patch });
    plan
}
