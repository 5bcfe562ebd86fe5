//! The built-in IngressClass, and which proxy serves an Ingress.
//!
//! A separate class has a proxy of its own. It is marked by its controller's name, which cannot be changed. So no edit brings
//! its hosts to the shared proxy.
//!
//! The class is the default only while that takes nothing away from a user's own controller.

use ::ingress::SEPARATE_CONTROLLER;
use ::ingress::translation::Metadata;
use ::ingress::translation::ingress::Ingress;
use apimachinery::facts::class::{
    DEFAULT_INGRESS_CLASS as DEFAULT_MARK, is_default_ingress_class, shares_address_unmarked,
};
use client::Key;
use client::built_in::Component;
use serde::Deserialize;
use serde_json::{Value, json};

use super::manifests::{MANAGED_BY_LABEL, NODES_ANNOTATION};
use super::proxy::deletion;
use super::{NAMESPACE, PROXY, proxy_key};
use crate::framework::caches::Caches;
use crate::framework::caches::resources::INGRESS_CLASSES;
use crate::framework::plan::{Action, Plan};
use crate::meta::at_revision;

/// The name of the built-in IngressClass and GatewayClass.
pub(crate) const NAME: &str = "kontiki";
const CONTROLLER_NAME: &str = "kontiki.io/ingress-controller";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Class {
    pub(super) metadata: Metadata,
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
        self.spec.controller == CONTROLLER_NAME || self.is_separate()
    }

    fn is_separate(&self) -> bool {
        self.spec.controller == SEPARATE_CONTROLLER
    }

    pub(super) fn proxy(&self) -> Key {
        if self.is_separate() { Key::new(NAMESPACE, format!("{PROXY}-{}", self.metadata.name)) } else { proxy_key() }
    }

    fn is_default(&self) -> bool {
        is_default_ingress_class(|key| self.metadata.annotations.get(key).map(String::as_str))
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

    fn why_no_proxy(&self, class: &Class) -> Option<&'static str> {
        let annotation = |key: &str| class.metadata.annotations.get(key).map(String::as_str);
        if shares_address_unmarked(&class.metadata.name, &class.spec.controller, annotation) {
            Some(
                "would answer at the address of IngressClass kontiki: create it again with the controller \
                 kontiki.io/separate-ingress-controller, or annotate it with kontiki.io/shared-address=true",
            )
        } else if !class.is_separate() || apimachinery::names::dns1035_label(&class.proxy().name).is_empty() {
            None
        } else {
            Some("cannot give its name to a Service: create one whose name has at most 47 characters and no dot")
        }
    }

    /// The classes that have a proxy of their own.
    pub(super) fn separate(&self) -> impl Iterator<Item = &Class> {
        self.all.iter().filter(|class| class.is_separate() && self.why_no_proxy(class).is_none())
    }

    /// An Ingress without a class is served if all default classes have the same proxy.
    fn serving(&self, ingress: &Ingress) -> Option<&Class> {
        let usable = |class: &Class| {
            class.is_built_in() && class.spec.parameters.is_null() && self.why_no_proxy(class).is_none()
        };
        let mut defaults = self.all.iter().filter(|class| class.is_default());
        let class = match ingress.class() {
            Some(name) => self.named(name),
            None => defaults.next().filter(|first| defaults.all(|it| usable(it) && it.proxy() == first.proxy())),
        };
        class.filter(|class| !self.disabled && usable(class))
    }

    /// The proxy of an Ingress that is served.
    pub(crate) fn proxy_of(&self, ingress: &Ingress) -> Option<Key> {
        self.serving(ingress).map(Class::proxy)
    }

    /// The label of the nodes that may run the proxy of a separate class, or else the shared one.
    pub(super) fn nodes(&self, separate: Option<&Class>) -> Option<String> {
        separate
            .into_iter()
            .chain(self.named(NAME))
            .find_map(|it| it.metadata.annotations.get(NODES_ANNOTATION))
            .cloned()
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
            Some(class) => self.why_no_proxy(class).map(|why| format!("IngressClass {name} {why}")),
            None => None,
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
            plan.request(Action::Create { resource: INGRESS_CLASSES, body });
        }
        return plan;
    };
    let is_own = entry.object.header().label(MANAGED_BY_LABEL) == Some("kontiki");
    let Some(own) = classes.named(NAME).filter(|_| is_own) else { return plan };
    if classes.disabled {
        plan.request(deletion(&INGRESS_CLASSES, &entry, "--disable names ingress"));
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
    plan.request(Action::patch(INGRESS_CLASSES, key, patch));
    plan
}
