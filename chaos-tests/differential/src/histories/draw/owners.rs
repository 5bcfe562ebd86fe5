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
    /// Whether it has the finalizer of a foreground deletion, or was deleted in that way.
    may_wait: bool,
}

impl Vertex {
    fn new(kind: &'static str, name: &str, is_namespaced: bool) -> Self {
        Self { kind, name: name.to_owned(), is_namespaced, may_wait: false }
    }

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
    /// Such a graph gets no finalizers. They would show where a cycle was broken, which is a race.
    allows_cycles: bool,
    /// Whether a version has ceased to be served. Kubernetes then cannot collect what names it, or was read in it.
    has_lost_version: bool,
    is_definition_deleted: bool,
}

pub(super) fn steps(dice: &mut Dice, family: Family) -> Vec<Vec<Action>> {
    let custom_scope = (family == Family::CustomOwners).then(|| dice.chance(75));
    let mut graph = Graph { custom_scope, allows_cycles: dice.chance(25), ..Graph::default() };

    let mut steps = Vec::new();
    if let Some(is_namespaced) = custom_scope {
        steps.push(vec![graph.define(dice, is_namespaced)]);
    }
    steps.push((0..dice.between(2, 5)).map(|_| graph.create(dice, graph.vertices.clone())).collect());

    // Each change of the definition takes Kubernetes half a minute.
    let mut definition_changes = if custom_scope.is_some() { dice.between(1, 2) } else { 0 };
    for _ in 0..dice.between(2, 4) {
        let definition = format!("CustomResourceDefinition/widgets.{CUSTOM_GROUP}");
        if definition_changes == 0 || dice.chance(35) {
            steps.push(vec![graph.change(dice)]);
        } else if dice.chance(30) {
            definition_changes = 0;
            graph.is_definition_deleted = true;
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
        self.has_lost_version |= self.versions.iter().any(|name| !drawn.contains(name));
        for name in drawn.iter().map(|name| name.trim_start_matches('-')) {
            if !self.versions.contains(&name) {
                self.versions.push(name);
            }
        }
        let schema = json!({ "openAPIV3Schema": { "type": "object" } });
        let version = |name| json!({ "name": name, "served": drawn.contains(name), "storage": drawn.last() == Some(name), "schema": schema });
        self.versions.iter().map(version).collect()
    }

    /// A new object, whose owners are candidates of a scope that it may name.
    fn create(&mut self, dice: &mut Dice, mut candidates: Vec<Vertex>) -> Action {
        let letter = ["a", "b", "c", "d", "e", "f", "g", "h", "i"][self.vertices.len()];
        let has_namespace = self.vertices.iter().any(|vertex| vertex.kind == "Namespace");
        let mut vertex = match self.custom_scope {
            Some(is_namespaced) if self.vertices.is_empty() || dice.chance(25) => {
                Vertex::new(CUSTOM_KIND, letter, is_namespaced)
            }
            _ if !has_namespace && dice.chance(3) => Vertex::new("Namespace", SECOND_NAMESPACE, false),
            _ if dice.chance(20) => Vertex::new("ClusterRole", &format!("{{ns}}-{letter}"), false),
            _ => Vertex::new("ConfigMap", letter, true),
        };

        let mut metadata = json!({ "name": vertex.name });
        let finalizers =
            json!({ "finalizers": [[HOLD], [HOLD], ["orphan"], ["foregroundDeletion"], [HOLD, "orphan"]] });
        dice.sprinkle(&mut metadata, if self.allows_cycles { 0 } else { 45 }, &finalizers);
        vertex.may_wait = metadata["finalizers"][0] == "foregroundDeletion";

        candidates.retain(|owner| vertex.is_namespaced || !owner.is_namespaced);
        let owners = self.draw_owners(dice, &vertex, candidates);
        if !owners.is_empty() {
            metadata["ownerReferences"] = owners.into();
        }

        let object = json!({ "kind": vertex.kind, "metadata": metadata });
        self.vertices.push(vertex);
        Action::Create(object)
    }

    fn change(&mut self, dice: &mut Dice) -> Action {
        // What follows a lost version is a known difference, whose entry is narrow since it only has this step to cover.
        if self.has_lost_version {
            return self.delete(dice, 0);
        }

        // Earlier objects own more.
        let last = self.vertices.len() - 1;
        let index = dice.between(0, last).min(dice.between(0, last));
        let mut candidates = self.later_owners();
        match dice.between(0, 9) {
            0..=4 => self.delete(dice, index),
            5 => Action::patch(&self.vertices[index].target(), json!({ "metadata": { "finalizers": null } })),
            6 => self.create(dice, candidates),
            // Any owners: these make cycles, have the wrong scope, or are gone.
            _ => {
                candidates.push(Vertex::new("ConfigMap", "missing", true));
                let dependent = dice.pick(&self.vertices);
                let owners = self.draw_owners(dice, &dependent, candidates);
                Action::patch(&dependent.target(), json!({ "metadata": { "ownerReferences": owners } }))
            }
        }
    }

    fn delete(&mut self, dice: &mut Dice, index: usize) -> Action {
        let vertex = &mut self.vertices[index];
        let deletion = dice.deletion(&vertex.target());
        vertex.may_wait |=
            matches!(&deletion, Action::Delete { cascade: Some(cascade), .. } if cascade == "Foreground");
        deletion
    }

    /// The objects that may get dependents after the first step.
    ///
    /// Kubernetes collects a new dependent of a waiting owner only if something else wakes that owner. If the owner's kind
    /// is gone, it depends on what Kubernetes has cached.
    fn later_owners(&self) -> Vec<Vertex> {
        let component = |vertex: &Vertex| self.components.get(&vertex.name);
        let may_wait =
            |owner: &Vertex| self.vertices.iter().any(|other| other.may_wait && component(other) == component(owner));
        let is_unserved = |owner: &Vertex| self.is_definition_deleted && owner.kind == CUSTOM_KIND;
        self.vertices.iter().filter(|owner| !may_wait(owner) && !is_unserved(owner)).cloned().collect()
    }

    /// References to up to two of the candidates. A deletion must not reach an object on two paths, since those would race.
    fn draw_owners(&mut self, dice: &mut Dice, dependent: &Vertex, mut candidates: Vec<Vertex>) -> Vec<Value> {
        let count = dice.weighted(&[(0, 2), (1, 5), (2, 4)]);
        let may_close_cycle = self.allows_cycles && count == 1 && !self.has_shared_dependent;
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
