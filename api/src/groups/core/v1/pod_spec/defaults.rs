//! `PodSpec` defaults.

use apimachinery::view::{
    View as _,
    core::v1::{
        Container, ContainerMut, HTTPGetActionMut, ObjectFieldSelectorMut, PodSpec, PodSpecMut, ProbeMut, VolumeMut,
        VolumeProjectionMut,
    },
};

use crate::strategy::service_account;

/// Read by everyone, written by the owner: the mode of files made from objects.
const FILE_MODE: i64 = 0o644;

/// Fills in the defaults that pods and templates share.
pub(crate) fn defaults(spec: &mut PodSpecMut<'_>) {
    // An editor of the struct itself need not find it again for each field.
    let mut spec = PodSpec::edit(spec.make_struct());
    spec.restart_policy().set_default("Always");
    spec.termination_grace_period_seconds().set_default(30_i64);
    spec.dns_policy().set_default("ClusterFirst");
    spec.scheduler_name().set_default("default-scheduler");
    spec.security_context().make_struct();
    each_container(&mut spec, container);
    spec.volumes().iter_mut().for_each(volume);
    sync_service_account(&mut spec);
}

/// Changes the containers of all three lists.
pub(crate) fn each_container(spec: &mut PodSpecMut<'_>, change: impl Fn(ContainerMut<'_>)) {
    spec.containers().iter_mut().for_each(&change);
    spec.init_containers().iter_mut().for_each(&change);
    for mut container in spec.ephemeral_containers().iter_mut() {
        change(Container::edit(&mut *container));
    }
}

/// `serviceAccount` is an old name of `serviceAccountName`; both are written with the same value.
pub(crate) fn sync_service_account(spec: &mut PodSpecMut<'_>) {
    if spec.view().service_account_name() != spec.view().service_account() {
        let name = service_account(&*spec.make_struct()).to_owned();
        spec.service_account_name().set(name.as_str());
        spec.service_account().set(name);
    }
}

/// Whether an image is named by the moving tag `latest`, spelled out or implied. What names no image implies nothing.
fn is_latest(image: &str) -> bool {
    let (named, digest) = image.split_once('@').map_or((image, None), |(named, digest)| (named, Some(digest)));
    let (repository, tag) = match named.rsplit_once(':') {
        // Otherwise it is the port of the registry.
        Some((repository, tag)) if !tag.contains('/') => (repository, Some(tag)),
        _ => (named, None),
    };
    let is_digest = |digest: &str| digest.split_once(':').is_some_and(|(_, hash)| hash.len() >= 32);
    let implied = if digest.is_some() { "" } else { "latest" };
    is_repository(repository) && digest.is_none_or(is_digest) && tag.unwrap_or(implied) == "latest"
}

/// Whether it could be the name of a repository: its steps are lowercase, only the registry before them need not be.
fn is_repository(name: &str) -> bool {
    let path = match name.split_once('/') {
        Some(_) if name.starts_with(['.', '-']) => return false,
        Some((host, path)) if host.contains(['.', ':']) || host == "localhost" || host.to_lowercase() != host => path,
        _ => name,
    };
    path.split('/').all(|step| {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        step.starts_with(plain)
            && step.ends_with(plain)
            && step.chars().all(|c| plain(c) || matches!(c, '.' | '_' | '-'))
    })
}

fn pull_policy(image: &str) -> &'static str {
    if is_latest(image) { "Always" } else { "IfNotPresent" }
}

fn container(mut container: ContainerMut<'_>) {
    if container.view().image_pull_policy().is_empty() {
        let policy = pull_policy(container.view().image());
        container.image_pull_policy().set_default(policy);
    }
    container.termination_message_path().set_default("/dev/termination-log");
    container.termination_message_policy().set_default("File");
    for mut port in container.ports().iter_mut() {
        port.protocol().set_default("TCP");
    }
    for mut variable in container.env().iter_mut() {
        field_version(&mut variable.value_from().field_ref());
    }
    probe(&mut container.liveness_probe());
    probe(&mut container.readiness_probe());
    probe(&mut container.startup_probe());
    http_get(&mut container.lifecycle().post_start().http_get());
    http_get(&mut container.lifecycle().pre_stop().http_get());
}

fn field_version(reference: &mut ObjectFieldSelectorMut<'_>) {
    if reference.view().is_set() {
        reference.api_version().set_default("v1");
    }
}

fn http_get(action: &mut HTTPGetActionMut<'_>) {
    if action.view().is_set() {
        action.path().set_default("/");
        action.scheme().set_default("HTTP");
    }
}

fn probe(probe: &mut ProbeMut<'_>) {
    if !probe.view().is_set() {
        return;
    }
    probe.timeout_seconds().set_default(1_i64);
    probe.period_seconds().set_default(10_i64);
    probe.success_threshold().set_default(1_i64);
    probe.failure_threshold().set_default(3_i64);
    http_get(&mut probe.http_get());
    if probe.view().grpc().is_set() {
        probe.grpc().service().set_default("");
    }
}

fn volume(mut volume: VolumeMut<'_>) {
    let has_source = volume.view().members().any(|(field, _)| field != "name");
    if !has_source {
        volume.empty_dir().make_struct();
        return;
    }
    if volume.view().secret().is_set() {
        volume.secret().default_mode().set_default(FILE_MODE);
    }
    if volume.view().config_map().is_set() {
        volume.config_map().default_mode().set_default(FILE_MODE);
    }
    if volume.view().downward_api().is_set() {
        volume.downward_api().default_mode().set_default(FILE_MODE);
        volume.downward_api().items().iter_mut().for_each(|mut item| field_version(&mut item.field_ref()));
    }
    if volume.view().projected().is_set() {
        volume.projected().default_mode().set_default(FILE_MODE);
        volume.projected().sources().iter_mut().for_each(projection);
    }
    volume_source(&mut volume);
    if volume.view().ephemeral().volume_claim_template().is_set() {
        volume.ephemeral().volume_claim_template().spec().volume_mode().set_default("Filesystem");
    }
    if volume.view().image().is_set() {
        let policy = pull_policy(volume.view().image().reference());
        volume.image().pull_policy().set_default(policy);
    }
}

fn projection(mut source: VolumeProjectionMut<'_>) {
    source.downward_api().items().iter_mut().for_each(|mut item| field_version(&mut item.field_ref()));
    if source.view().service_account_token().is_set() {
        source.service_account_token().expiration_seconds().set_default(3600_i64);
    }
}

/// Fills in the defaults of the sources that pods and PersistentVolumes share.
pub(crate) fn volume_source(holder: &mut VolumeMut<'_>) {
    if holder.view().host_path().is_set() {
        holder.host_path().type_().set_default("");
    }
    if holder.view().iscsi().is_set() {
        holder.iscsi().iscsi_interface().set_default("default");
    }
    if holder.view().rbd().is_set() {
        holder.rbd().pool().set_default("rbd");
        holder.rbd().user().set_default("admin");
        holder.rbd().keyring().set_default("/etc/ceph/keyring");
    }
    if holder.view().azure_disk().is_set() {
        holder.azure_disk().caching_mode().set_default("ReadWrite");
        holder.azure_disk().kind().set_default("Shared");
        holder.azure_disk().fs_type().set_default("ext4");
        holder.azure_disk().read_only().set_default(false);
    }
    if holder.view().scale_io().is_set() {
        holder.scale_io().storage_mode().set_default("ThinProvisioned");
        holder.scale_io().fs_type().set_default("xfs");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moving_tags_are_pulled_always() {
        for (image, want) in [
            ("nginx", "Always"),
            ("nginx:latest", "Always"),
            ("host:5000/nginx", "Always"),
            ("host:5000/nginx:1.2", "IfNotPresent"),
            ("nginx:1.2", "IfNotPresent"),
            ("nginx@sha256:0123", "IfNotPresent"),
            ("nginx:latest@sha256:0123", "IfNotPresent"),
            ("nginx:latest@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef", "Always"),
            ("nginx@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef", "IfNotPresent"),
            ("Nginx", "IfNotPresent"),
            ("Host/nginx", "Always"),
        ] {
            assert_eq!(pull_policy(image), want, "{image}");
        }
    }
}
