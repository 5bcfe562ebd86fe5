//! How long a control plane takes to bind claims to volumes that exist already.

use std::time::{Duration, Instant};

use anyhow::Result;
use http::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{control_plane::ControlPlane, observers::PhaseCount};

const VOLUMES: &str = "/api/v1/persistentvolumes";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
/// The clients that create the objects.
const CLIENTS: usize = 8;

/// From the creation of the first claim until a watch shows the last one Bound.
///
/// # Errors
/// When they are refused or not bound.
pub async fn measure(plane: &ControlPlane, count: usize) -> Result<Duration> {
    let mut available = PhaseCount::watch(plane.endpoint(), VOLUMES, "Available");
    create(plane, VOLUMES, count, volume).await?;
    available.reach(count).await?;
    drop(available);
    let mut bound = PhaseCount::watch(plane.endpoint(), CLAIMS, "Bound");
    let start = Instant::now();
    create(plane, CLAIMS, count, claim).await?;
    bound.reach(count).await?;
    Ok(start.elapsed())
}

async fn create(plane: &ControlPlane, path: &'static str, count: usize, object: fn(usize) -> Value) -> Result<()> {
    let mut clients = JoinSet::new();
    for first in 0..CLIENTS {
        let mut connection = plane.endpoint().connect().await?;
        clients.spawn(async move {
            for number in (first..count).step_by(CLIENTS) {
                connection.ask(Method::POST, path, object(number).to_string().into()).await?;
            }
            anyhow::Ok(())
        });
    }
    clients.join_all().await.into_iter().collect()
}

/// There are ten sizes, so each claim has many volumes to choose from.
fn size(number: usize) -> Value {
    json!({"storage": format!("{}Gi", 1 + number % 10)})
}

fn volume(number: usize) -> Value {
    let spec = json!({
        "storageClassName": "bench", "accessModes": ["ReadWriteOnce"], "capacity": size(number),
        "nfs": {"server": "nfs.invalid", "path": format!("/{number}")},
    });
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": format!("v{number}")}, "spec": spec})
}

fn claim(number: usize) -> Value {
    let spec =
        json!({"storageClassName": "bench", "accessModes": ["ReadWriteOnce"], "resources": {"requests": size(number)}});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": format!("c{number}")}, "spec": spec})
}
