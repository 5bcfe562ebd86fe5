//! Draws a graph of owners, and what then happens to it and to the definition of its custom objects.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::dice::{Dice, HOLD};
use crate::histories::{
    history::{Action, Family},
    kinds::{CUSTOM_GROUP, CUSTOM_KIND},
};

const SECOND_NAMESPACE: &str = "{ns}-second";

/// The versions of a definition. The last is stored, and one with a `-` is not served.
const VERSIONS: [&[&str]; 6] =
    [&["v1beta1"], &["v1beta1", "v1"], &["-v1beta1", "v1"], &["v1", "v2"], &["-v2", "v1"], &["-v1", "v2"]];

#[derive(Clone)]
struct Vertex {
    kind: &'static str,
    name: String,
    is_namespaced: bool,
}

impl Vertex {
    fn target(&self) -> String {
        format!("{}/{}", self.kind, self.name)
    }

    fn reference(&self, dice: &mut Dice) -> Value {
        let mut reference = json!({ "kind": self.kind, "name": self.name });
        dice.sprinkle(&mut reference, 50, &json!({ "blockOwnerDeletion": [true] }));
        reference
    }
}

#[derive(Default)]
struct Graph {
    vertices: Vec<Vertex>,
    /// Whether the custom objects are namespaced, if there are any.
    custom_scope: Option<bool>,
    /// Every version that the definition has had, since a stored one cannot be dropped.
    versions: Vec<&'static str>,
    /// The same number for all objects that references have ever connected, by their names.
    components: HashMap<String, usize>,
    has_shared_dependent: bool,
}

pub(super) fn steps(dice: &mut Dice, family: Family) -> Vec<Vec<Action>> {
    let custom_scope = (family == Family::CustomOwners).then(|| dice.chance(75));
    let mut graph = Graph { custom_scope, ..Graph::default() };

    let mut steps = Vec::new();
    if let Some(is_namespaced) = custom_scope {
        steps.push(vec![graph.define(dice, is_namespaced)]);
    }
    steps.push((0..dice.between(2, 5)).map(|_| graph.create(dice)).collect());

    // Each change of the definition takes Kubernetes half a minute.
    let mut definition_changes = if custom_scope.is_some() { dice.between(1, 2) } else { 0 };
    for _ in 0..dice.between(2, 4) {
        let definition = format!("CustomResourceDefinition/widgets.{CUSTOM_GROUP}");
        if definition_changes == 0 || dice.chance(35) {
            steps.push(vec![graph.change(dice)]);
        } else if dice.chance(30) {
            definition_changes = 0;
            steps.push(vec![Action::Delete { target: definition, cascade: None }]);
        } else {
            definition_changes -= 1;
            steps.push(vec![Action::patch(&definition, json!({ "spec": { "versions": graph.next_versions(dice) } }))]);
        }
    }

    if dice.chance(3) {
        steps.push(vec![Action::Delete { target: "Namespace/{ns}".to_owned(), cascade: None }]);
    }
    steps
}

impl Graph {
    fn define(&mut self, dice: &mut Dice, is_namespaced: bool) -> Action {
        Action::Create(json!({
            "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("widgets.{CUSTOM_GROUP}") },
            "spec": {
                "group": CUSTOM_GROUP,
                "scope": if is_namespaced { "Namespaced" } else { "Cluster" },
                "names": { "kind": CUSTOM_KIND, "plural": "widgets" },
                "versions": self.next_versions(dice),
            },
        }))
    }

    fn next_versions(&mut self, dice: &mut Dice) -> Vec<Value> {
        let drawn = dice.pick(&VERSIONS);
        for name in drawn.iter().map(|name| name.trim_start_matches('-')) {
            if !self.versions.contains(&name) {
                self.versions.push(name);
            }
        }
        let schema = json!({ "openAPIV3Schema": { "type": "object" } });
        let version = |name| json!({ "name": name, "served": drawn.contains(name), "storage": drawn.last() == Some(name), "schema": schema });
        self.versions.iter().map(version).collect()
    }

    /// A new object, whose owners are earlier ones of a scope that it may name.
    fn create(&mut self, dice: &mut Dice) -> Action {
        let letter = ["a", "b", "c", "d", "e", "f", "g", "h", "i"][self.vertices.len()];
        let has_namespace = self.vertices.iter().any(|vertex| vertex.kind == "Namespace");
        let vertex = match self.custom_scope {
            Some(is_namespaced) if self.vertices.is_empty() || dice.chance(25) => {
                Vertex { kind: CUSTOM_KIND, name: letter.to_owned(), is_namespaced }
            }
            _ if !has_namespace && dice.chance(3) => {
                Vertex { kind: "Namespace", name: SECOND_NAMESPACE.to_owned(), is_namespaced: false }
            }
            _ if dice.chance(20) => {
                Vertex { kind: "ClusterRole", name: format!("{{ns}}-{letter}"), is_namespaced: false }
            }
            _ => Vertex { kind: "ConfigMap", name: letter.to_owned(), is_namespaced: true },
        };

        let mut metadata = json!({ "name": vertex.name });
        let finalizers =
            json!({ "finalizers": [[HOLD], [HOLD], ["orphan"], ["foregroundDeletion"], [HOLD, "orphan"]] });
        dice.sprinkle(&mut metadata, 35, &finalizers);

        let candidates = self.vertices.iter().filter(|owner| vertex.is_namespaced || !owner.is_namespaced);
        let candidates = Vec::from_iter(candidates.cloned());
        let owners = self.draw_owners(dice, &vertex, candidates);
        if !owners.is_empty() {
            metadata["ownerReferences"] = owners.into();
        }

        let object = json!({ "kind": vertex.kind, "metadata": metadata });
        self.vertices.push(vertex);
        Action::Create(object)
    }

    fn change(&mut self, dice: &mut Dice) -> Action {
        // Earlier objects own more.
        let last = self.vertices.len() - 1;
        let target = self.vertices[dice.between(0, last).min(dice.between(0, last))].target();
        match dice.between(0, 9) {
            0..=4 => dice.deletion(&target),
            5 => Action::patch(&target, json!({ "metadata": { "finalizers": null } })),
            6 => self.create(dice),
            // Any owners: these make cycles, have the wrong scope, or are gone.
            _ => {
                let mut candidates = self.vertices.clone();
                candidates.push(Vertex { kind: "ConfigMap", name: "missing".to_owned(), is_namespaced: true });
                let dependent = dice.pick(&self.vertices);
                let owners = self.draw_owners(dice, &dependent, candidates);
                Action::patch(&dependent.target(), json!({ "metadata": { "ownerReferences": owners } }))
            }
        }
    }

    /// References to up to two of the candidates. A deletion must not reach an object on two paths, since those would race.
    fn draw_owners(&mut self, dice: &mut Dice, dependent: &Vertex, mut candidates: Vec<Vertex>) -> Vec<Value> {
        let count = dice.weighted(&[(0, 2), (1, 5), (2, 4)]);
        let may_close_cycle = count == 1 && !self.has_shared_dependent;
        let own = self.component(dependent);

        let mut references = Vec::new();
        for _ in 0..count {
            candidates.retain(|owner| may_close_cycle || self.component(owner) != own);
            if candidates.is_empty() {
                break;
            }
            let owner = dice.pick(&candidates);
            references.push(owner.reference(dice));

            let joined = self.component(&owner);
            self.components.values_mut().filter(|it| **it == joined).for_each(|it| *it = own);
        }
        self.has_shared_dependent |= references.len() > 1;
        references
    }

    fn component(&mut self, vertex: &Vertex) -> usize {
        let unused = self.components.len();
        *self.components.entry(vertex.name.clone()).or_insert(unused)
    }
}
