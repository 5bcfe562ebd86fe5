//! The kinds of objects in the API loads, and what a server needs before it takes them.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::ValueEnum;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::{COLLECTION, Connection, Endpoint, JSON, OBJECTS, config_map, head, name};
use crate::load::digits;

/// How long a server may take until it accepts a kind.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(20);
/// Variables of each container; each leaves a trace in `managedFields` as well.
const VARIABLES: usize = 8;
/// Brings a custom resource to about 1 KiB.
const NOTE_BYTES: usize = 512;
/// The value that an update changes in a pod or a custom resource: a prefix and 16 digits.
const FIRST_TURN: &str = "turn-0000000000000000";
const TURN_PREFIX: &str = "\"turn-";

/// A kind of object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// ConfigMaps with 1 KiB of data.
    #[value(name = "configmaps")]
    ConfigMap,
    /// Pods of two containers, for a scheduler that does not run.
    #[value(name = "pods")]
    Pod,
    /// Custom resources of 1 KiB with a structural schema.
    Custom,
}

impl Kind {
    /// Its name in a table.
    pub fn title(self) -> &'static str {
        match self {
            Self::ConfigMap => "ConfigMaps",
            Self::Pod => "pods",
            Self::Custom => "custom resources",
        }
    }

    pub(super) fn collection(self) -> &'static str {
        match self {
            Self::ConfigMap => COLLECTION,
            Self::Pod => "/api/v1/namespaces/default/pods",
            Self::Custom => "/apis/bench.example.com/v1/namespaces/default/widgets",
        }
    }

    /// A new object. It is made from text, because the generator shares the processors with the servers.
    pub(super) fn object(self, name: &str, turn: u64) -> Bytes {
        static POD: LazyLock<String> = LazyLock::new(|| pod("@name", FIRST_TURN));
        match self {
            Self::ConfigMap => config_map(name, turn),
            Self::Pod => POD.replacen("@name", name, 1).into(),
            Self::Custom => widget(name, turn).into(),
        }
    }

    /// Makes all servers of a cluster accept the kind, and writes the [`OBJECTS`].
    ///
    /// # Errors
    /// When a server refuses.
    pub async fn fill(self, endpoints: &[Endpoint]) -> Result<()> {
        let mut connection = endpoints.first().context("there is no server")?.connect().await?;
        if let Some((path, object)) = self.prerequisite() {
            let (status, body) = connection.send(head(JSON, Method::POST, path), object.to_string().into()).await?;
            let exists = status.is_success() || status == StatusCode::CONFLICT;
            anyhow::ensure!(exists, "{path} returned {status}: {}", String::from_utf8_lossy(&body));
            for endpoint in endpoints {
                self.await_acceptance(&mut endpoint.connect().await?).await?;
            }
        }
        for number in 0..OBJECTS {
            let object = self.object(&name(number), number);
            connection.fetch(Method::POST, self.collection(), object).await.context("filling")?;
        }
        Ok(())
    }

    /// The collection and the object that must exist first. Without a controller manager, nobody creates the service account.
    fn prerequisite(self) -> Option<(&'static str, Value)> {
        match self {
            Self::ConfigMap => None,
            Self::Pod => {
                let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}});
                Some(("/api/v1/namespaces/default/serviceaccounts", account))
            }
            Self::Custom => Some(("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition())),
        }
    }

    async fn await_acceptance(self, connection: &mut Connection) -> Result<()> {
        let (start, path) = (Instant::now(), format!("{}?dryRun=All", self.collection()));
        while let Err(error) = connection.fetch(Method::POST, &path, self.object("probe", 0)).await {
            anyhow::ensure!(start.elapsed() < SETUP_TIMEOUT, "{error:#}");
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }
}

/// A pod or a custom resource as a server returned it, with another turn: an annotation of the pod, a field of the other's spec.
pub(super) fn with_turn(stored: &[u8], turn: u64) -> Result<Bytes> {
    let (before, after) = std::str::from_utf8(stored)?.split_once(TURN_PREFIX).context("an object lost its turn")?;
    let after = after.trim_start_matches(|digit: char| digit.is_ascii_digit());
    Ok(format!("{before}{TURN_PREFIX}{turn:016}{after}").into())
}

/// A pod that no scheduler takes and no controller owns, with this note as an annotation.
pub(crate) fn pod(name: &str, note: &str) -> String {
    let variables = |container: usize| -> Vec<Value> {
        let one = |number: usize| json!({"name": format!("VARIABLE_{number}"), "value": format!("value {container} {number}")});
        (0..VARIABLES).map(one).collect()
    };
    let container = |number: usize| {
        json!({
            "name": format!("c{number}"), "image": "registry.example.com/team/image:v1.2.3", "env": variables(number),
            "ports": [{"name": format!("p{number}"), "containerPort": 8080 + number}],
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
            "readinessProbe": {"httpGet": {"path": "/ready", "port": format!("p{number}")}},
        })
    };
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": "web", "track": "stable"}, "annotations": {"note": note}},
        "spec": {"schedulerName": "nobody", "containers": [container(0), container(1)]},
    });
    pod.to_string()
}

fn definition() -> Value {
    let (text, number) = (json!({"type": "string"}), json!({"type": "integer", "minimum": 0}));
    let texts = json!({"type": "object", "additionalProperties": text});
    let port = json!({"type": "object", "required": ["port"], "properties": {"name": text, "port": number}});
    let spec = json!({
        "type": "object", "required": ["image"],
        "properties": {
            "turn": text, "note": text, "image": text, "replicas": number, "settings": texts, "resources": texts,
            "mode": {"type": "string", "enum": ["primary", "standby"]},
            "ports": {"type": "array", "items": port},
        },
    });
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.bench.example.com"},
        "spec": {
            "group": "bench.example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    })
}

fn widget(name: &str, turn: u64) -> String {
    const FIELDS: &str = concat!(
        r#""replicas":3,"mode":"standby","image":"registry.example.com/team/app:1.2.3","#,
        r#""ports":[{"name":"http","port":80},{"name":"https","port":443},{"name":"metrics","port":9090}],"#,
        r#""settings":{"tier":"backend","zone":"a","log-level":"info","source":"https://primary.example.com"},"#,
        r#""resources":{"cpu":"500m","memory":"512Mi"}"#,
    );
    let note = digits(turn, NOTE_BYTES);
    format!(
        r#"{{"apiVersion":"bench.example.com/v1","kind":"Widget","metadata":{{"name":"{name}","labels":{{"app":"web"}}}},"spec":{{"turn":"{FIRST_TURN}",{FIELDS},"note":"{note}"}}}}"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_changes_only_the_turn() {
        for (kind, pointer) in [(Kind::Pod, "/metadata/annotations/note"), (Kind::Custom, "/spec/turn")] {
            let stored = kind.object("one", 0);
            let mut expected: Value = serde_json::from_slice(&stored).unwrap();
            assert_eq!(expected["metadata"]["name"], "one");
            *expected.pointer_mut(pointer).unwrap() = json!("turn-0000000000000042");
            let changed: Value = serde_json::from_slice(&with_turn(&stored, 42).unwrap()).unwrap();
            assert_eq!(changed, expected);
        }
    }

    #[test]
    fn a_custom_resource_has_about_one_kibibyte() {
        assert!((900..1100).contains(&Kind::Custom.object(&name(0), 0).len()));
    }
}
