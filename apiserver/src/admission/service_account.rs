//! ServiceAccount: gives every pod a service account, and mounts its token and the CA certificate.

use api::{
    Node, Object, Struct,
    status::{Grouped, Status},
};

use super::{Change, Operation, json_of};
use crate::{
    authorization::node::references::{self, MIRROR, items},
    error::{Error, Result},
};

const MOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME: &str = "kube-api-access-";
const TOKEN_SECONDS: i64 = 3607;
/// On an account whose pods may use only the Secrets that it lists.
const LIMIT: &str = "kubernetes.io/enforce-mountable-secrets";

pub(super) async fn admit(change: &Change<'_>, pod: &mut Object) -> Result<()> {
    if !change.is("", "pods") || change.operation != Operation::Create {
        return Ok(());
    }
    if pod.annotation(MIRROR).is_some() {
        return check_mirror(change, &json_of(pod)?);
    }
    if pod.str_at("spec.serviceAccountName").is_empty() {
        pod.set("spec.serviceAccountName", "default");
    }
    let name = pod.str_at("spec.serviceAccountName").to_owned();
    pod.set("spec.serviceAccount", name.as_str());
    let account = account(change, &name).await?;
    let wanted = pod
        .body
        .bool_at("spec.automountServiceAccountToken")
        .or_else(|| account["automountServiceAccountToken"].as_bool())
        .unwrap_or(true);
    if wanted {
        // A container that a webhook has added shares the volume of the others.
        let mut names = pod.body.items_at("spec.volumes").iter().map(|volume| volume.str_at("name"));
        let present = names.find(|name| name.starts_with(VOLUME)).map(str::to_owned);
        let generate = || format!("{VOLUME}{}", crate::registry::random::suffix(&change.config.surroundings));
        mount(pod, &present.unwrap_or_else(generate));
    }
    if pod.body.items_at("spec.imagePullSecrets").is_empty() {
        for secret in account["imagePullSecrets"].as_array().into_iter().flatten() {
            let Some(mut reference) = pod.body.struct_at("spec").new_item("imagePullSecrets") else { break };
            reference.set("name", secret["name"].as_str().unwrap_or_default());
            pod.body.list_at("spec.imagePullSecrets").push(Node::Struct(reference));
        }
    }
    Ok(())
}

/// Keeps a new pod, and the ephemeral containers that join one, to the Secrets of an account that asks for that.
pub(super) async fn limit_secrets(change: &Change<'_>, pod: &Object) -> Result<()> {
    let is_new = change.is("", "pods") && change.operation == Operation::Create;
    if !is_new && !change.is_part("pods", "ephemeralcontainers") {
        return Ok(());
    }
    let name = pod.str_at("spec.serviceAccountName");
    // A mirror pod has no account.
    if name.is_empty() {
        return Ok(());
    }
    let account = account(change, name).await?;
    if !matches!(account["metadata"]["annotations"][LIMIT].as_str(), Some("1" | "t" | "T" | "true" | "True" | "TRUE")) {
        return Ok(());
    }
    let mut pod = json_of(pod)?;
    let pulls = pod["spec"]["imagePullSecrets"].take();
    let before = change.old.map(json_of).transpose()?.map(|mut old| {
        old["spec"]["imagePullSecrets"].take();
        references::of_pod(&old, "secrets")
    });
    let mounted = references::of_pod(&pod, "secrets");
    let mounted = mounted.iter().filter(|it| before.as_ref().is_none_or(|before| !before.contains(it)));
    let pulled = items(&pulls).filter(|_| is_new).filter_map(|it| Some(("imagePullSecrets", it["name"].as_str()?)));
    let mut used = mounted.map(|secret| ("secrets", secret.as_str())).chain(pulled);
    let Some((list, secret)) = used.find(|(list, secret)| !items(&account[*list]).any(|it| it["name"] == *secret))
    else {
        return Ok(());
    };
    let why =
        format!("service account {name} has {LIMIT} and does not list the secret {secret:?}: add it to its {list}");
    Err(Status::forbidden(Grouped::new("", "pods"), change.name, &why).into())
}

/// A mirror pod runs as no account and has no credentials, whoever creates it.
fn check_mirror(change: &Change<'_>, pod: &serde_json::Value) -> Result<()> {
    let why = if !references::of_pod(pod, "serviceaccounts").is_empty() {
        "a mirror pod may not reference service accounts"
    } else if !references::of_pod(pod, "secrets").is_empty() {
        "a mirror pod may not reference secrets"
    } else if references::projections(pod).any(|source| source["serviceAccountToken"].is_object()) {
        "a mirror pod may not use ServiceAccountToken volume projections"
    } else {
        return Ok(());
    };
    Err(Status::forbidden(Grouped::new("", "pods"), change.name, why).into())
}

/// The account, as JSON; a pod may come a moment after its namespace, so absence is believed only after a barrier.
async fn account(change: &Change<'_>, name: &str) -> Result<serde_json::Value> {
    change.find("", "serviceaccounts", change.namespace, name).await?.ok_or_else(|| {
        let place = format!("{}/{name}", change.namespace);
        let why = format!("error looking up service account {place}: serviceaccount \"{name}\" not found");
        Error::from(Status::forbidden(Grouped::new("", "pods"), change.name, &why))
    })
}

/// Mounts token, root certificate and namespace where every client library looks for them.
fn mount(pod: &mut Object, volume: &str) {
    let is_mounted =
        |container: &Node| container.items_at("volumeMounts").iter().any(|mount| mount.str_at("mountPath") == MOUNT);
    let mut used = false;
    for list in ["spec.initContainers", "spec.containers"] {
        if pod.body.items_at(list).is_empty() {
            continue;
        }
        for container in pod.body.list_at(list) {
            if is_mounted(container) {
                continue;
            }
            let Some(container) = container.as_struct_mut() else { continue };
            let Some(mut mount) = container.new_item("volumeMounts") else { continue };
            mount.set("name", volume);
            mount.set("readOnly", true);
            mount.set("mountPath", MOUNT);
            container.list_at("volumeMounts").push(Node::Struct(mount));
            used = true;
        }
    }
    let exists = pod.body.items_at("spec.volumes").iter().any(|entry| entry.str_at("name") == volume);
    if used
        && !exists
        && let Some(entry) = token_volume(pod, volume)
    {
        pod.body.list_at("spec.volumes").push(Node::Struct(entry));
    }
}

fn token_volume(pod: &mut Object, name: &str) -> Option<Struct> {
    let mut volume = pod.body.struct_at("spec").new_item("volumes")?;
    volume.set("name", name);
    volume.set("projected.defaultMode", 0o644_i64);
    let projected = volume.struct_at("projected");
    let mut token = projected.new_item("sources")?;
    token.set("serviceAccountToken.expirationSeconds", TOKEN_SECONDS);
    token.set("serviceAccountToken.path", "token");
    let mut root = projected.new_item("sources")?;
    root.set("configMap.name", "kube-root-ca.crt");
    let mut item = root.struct_at("configMap").new_item("items")?;
    item.set("key", "ca.crt");
    item.set("path", "ca.crt");
    root.list_at("configMap.items").push(Node::Struct(item));
    let mut namespace = projected.new_item("sources")?;
    let mut item = namespace.struct_at("downwardAPI").new_item("items")?;
    item.set("path", "namespace");
    item.set("fieldRef.apiVersion", "v1");
    item.set("fieldRef.fieldPath", "metadata.namespace");
    namespace.list_at("downwardAPI.items").push(Node::Struct(item));
    projected.list_at("sources").extend([token, root, namespace].map(Node::Struct));
    Some(volume)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod() -> Object {
        let mut pod = Object::of("v1", "Pod").unwrap();
        let mut container = pod.body.struct_at("spec").new_item("containers").unwrap();
        container.set("name", "a");
        pod.body.list_at("spec.containers").push(Node::Struct(container));
        pod
    }

    #[test]
    fn the_token_is_mounted_once_in_every_container() {
        let mut pod = pod();
        mount(&mut pod, "kube-api-access-x");
        mount(&mut pod, "kube-api-access-y");
        let mounts = pod.body.items_at("spec.containers")[0].items_at("volumeMounts");
        assert_eq!(mounts.len(), 1);
        assert_eq!((mounts[0].str_at("name"), mounts[0].str_at("mountPath")), ("kube-api-access-x", MOUNT));
        let volumes = pod.body.items_at("spec.volumes");
        assert_eq!(volumes.len(), 1);
        assert_eq!(volumes[0].items_at("projected.sources").len(), 3);
    }
}
