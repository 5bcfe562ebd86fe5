//! ServiceAccount: gives every pod a service account, and mounts its token and the CA certificate.

use std::collections::HashSet;

use apimachinery::{
    Object,
    stored::{Part, StoredObject},
    view::{
        View as _,
        core::v1::{ContainerMut, Pod, ServiceAccount, VolumeMut},
    },
};

use super::Change;
use crate::{
    access::authorization::node::references::{self, MIRROR},
    error::Result,
    registry::storage::object_of,
};

const MOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME: &str = "kube-api-access-";
pub(crate) const TOKEN_SECONDS: i64 = 3607;
/// On an account whose pods may use only the Secrets that it lists.
const LIMIT: &str = "kubernetes.io/enforce-mountable-secrets";

pub(super) async fn admit(change: &Change<'_>, pod: &mut Object) -> Result<()> {
    if !change.creates("", "pods") {
        return Ok(());
    }
    if pod.annotation(MIRROR).is_some() {
        return check_mirror(change, Pod::of(&*pod));
    }
    let spec = Pod::of(&*pod).spec();
    let name = Some(spec.service_account_name()).filter(|name| !name.is_empty()).unwrap_or("default").to_owned();
    let account = object_of(&account(change, &name).await?, ServiceAccount::TYPE)?;
    let account = ServiceAccount::of(&account);
    if spec.automount_service_account_token().or(account.automount_service_account_token()).unwrap_or(true) {
        // A container that a webhook has added shares the volume of the others.
        let mut names = spec.volumes().iter().map(|volume| volume.name());
        let present = names.find(|name| name.starts_with(VOLUME)).map(str::to_owned);
        let generate = || format!("{VOLUME}{}", crate::registry::random::suffix(&change.config.env));
        mount(pod, &present.unwrap_or_else(generate));
    }
    let mut pod = Pod::edit(pod);
    let mut spec = pod.spec();
    spec.service_account_name().set(name.as_str());
    spec.service_account().set(name);
    if spec.view().image_pull_secrets().is_empty() {
        spec.image_pull_secrets().copy_from(*account.image_pull_secrets());
    }
    Ok(())
}

/// Keeps a new pod, and the ephemeral containers that join one, to the Secrets of an account that asks for that.
pub(super) async fn limit_secrets(change: &Change<'_>, pod: &Object) -> Result<()> {
    let is_new = change.creates("", "pods");
    if !is_new && !change.is_part("pods", "ephemeralcontainers") {
        return Ok(());
    }
    let pod = Pod::of(pod);
    let name = pod.spec().service_account_name();
    // A mirror pod has no account.
    if name.is_empty() {
        return Ok(());
    }
    let account = account(change, name).await?;
    if account.part(Part::Annotations) == b"null" {
        return Ok(());
    }
    let account = object_of(&account, ServiceAccount::TYPE)?;
    if !matches!(account.annotation(LIMIT), Some("1" | "t" | "T" | "true" | "True" | "TRUE")) {
        return Ok(());
    }
    let account = ServiceAccount::of(&account);
    let listed = account.secrets().iter().map(|it| it.name());
    let mountable = listed.chain(references::mounted_secrets(Pod::of(change.old)));
    let mounted = first_unlisted(references::mounted_secrets(pod), mountable);

    // Ephemeral containers add no pull secrets.
    let pull_secrets = pod.spec().image_pull_secrets().iter().map(|it| it.name()).filter(|_| is_new);
    let pulled = first_unlisted(pull_secrets, account.image_pull_secrets().iter().map(|it| it.name()));

    let (list, secret) = match (mounted, pulled) {
        (Some(secret), _) => ("secrets", secret),
        (None, Some(secret)) => ("imagePullSecrets", secret),
        (None, None) => return Ok(()),
    };
    let why =
        format!("service account {name} has {LIMIT} and does not list the secret {secret:?}: add it to its {list}");
    Err(change.forbidden(change.name, &why))
}

/// The first of the `used` names that is neither empty nor `listed`. A tenant can make both lists very long.
fn first_unlisted<'a, 'b>(
    used: impl IntoIterator<Item = &'a str>,
    listed: impl Iterator<Item = &'b str>,
) -> Option<&'a str> {
    let listed: HashSet<&str> = listed.collect();
    used.into_iter().find(|name| !name.is_empty() && !listed.contains(*name))
}

/// A mirror pod runs as no account and has no credentials, whoever creates it.
fn check_mirror(change: &Change<'_>, pod: Pod<'_>) -> Result<()> {
    let why = if !references::of_pod(pod, "serviceaccounts").is_empty() {
        "a mirror pod may not reference service accounts"
    } else if !references::of_pod(pod, "secrets").is_empty() {
        "a mirror pod may not reference secrets"
    } else if references::projections(pod).any(|source| source.service_account_token().is_set()) {
        "a mirror pod may not use ServiceAccountToken volume projections"
    } else {
        return Ok(());
    };
    Err(change.forbidden(change.name, why))
}

/// A pod may come a moment after its namespace, so absence is believed only after a barrier.
async fn account(change: &Change<'_>, name: &str) -> Result<StoredObject> {
    change.find("", "serviceaccounts", change.namespace, name).await?.ok_or_else(|| {
        let place = format!("{}/{name}", change.namespace);
        let why = format!("error looking up service account {place}: serviceaccount \"{name}\" not found");
        change.forbidden(change.name, &why)
    })
}

/// Mounts token, root certificate and namespace where every client library looks for them.
fn mount(pod: &mut Object, volume: &str) {
    let mut used = false;
    let mut mount_in = |mut container: ContainerMut<'_>| {
        if container.view().volume_mounts().iter().all(|mount| mount.mount_path() != MOUNT) {
            container.volume_mounts().push_with(|mount| {
                mount.name().set(volume);
                mount.read_only().set(true);
                mount.mount_path().set(MOUNT);
            });
            used = true;
        }
    };
    let mut pod = Pod::edit(pod);
    let mut spec = pod.spec();
    spec.init_containers().iter_mut().for_each(&mut mount_in);
    spec.containers().iter_mut().for_each(mount_in);
    if used && spec.view().volumes().iter().all(|present| present.name() != volume) {
        spec.volumes().push_with(|added| fill_token_volume(added, volume));
    }
}

fn fill_token_volume(volume: &mut VolumeMut<'_>, name: &str) {
    volume.name().set(name);
    let mut projected = volume.projected();
    projected.default_mode().set(0o644_i64);
    projected.sources().push_with(|source| {
        source.service_account_token().expiration_seconds().set(TOKEN_SECONDS);
        source.service_account_token().path().set("token");
    });
    projected.sources().push_with(|source| {
        source.config_map().name().set("kube-root-ca.crt");
        source.config_map().items().push_with(|item| {
            item.key().set("ca.crt");
            item.path().set("ca.crt");
        });
    });
    projected.sources().push_with(|source| {
        source.downward_api().items().push_with(|item| {
            item.path().set("namespace");
            item.field_ref().api_version().set("v1");
            item.field_ref().field_path().set("metadata.namespace");
        });
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod() -> Object {
        let mut pod = Object::of("v1", "Pod").unwrap();
        Pod::edit(&mut pod).spec().containers().push_with(|container| container.name().set("a"));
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

    /// Comparing each name with each would not finish.
    #[test]
    fn long_lists_of_secrets_are_compared_in_linear_time() {
        let names: Vec<String> = (0..500_000).map(|number| format!("s{number:06}")).collect();
        let names = || names.iter().map(String::as_str);
        assert_eq!(first_unlisted(names().chain(["", "other"]), names()), Some("other"));
    }
}
