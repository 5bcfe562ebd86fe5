//! Translates the in-tree cloud disk types to their CSI drivers. The scheduler, the controllers and the agent must agree
//! on it.
//!
//! Volume handles, attributes and topology keys are those that Kubernetes gives the drivers. Stored objects are never
//! changed: each reader translates its own copy.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::view::core::v1 as core;
use apimachinery::view::{self, View as _};
use k8s_openapi::api::core::v1::{PersistentVolume, Volume};
use serde_json::{Value, json};

/// An in-tree volume type that a CSI driver has replaced.
struct Migrated {
    field: &'static str,
    provisioner: &'static str,
    driver: &'static str,
    /// The driver's node label for zones, where it replaces Kubernetes' label.
    zone_key: Option<&'static str>,
}

const fn migrated(
    field: &'static str,
    provisioner: &'static str,
    driver: &'static str,
    zone_key: Option<&'static str>,
) -> Migrated {
    Migrated { field, provisioner, driver, zone_key }
}

#[rustfmt::skip]
static MIGRATED: [Migrated; 7] = [
    migrated("awsElasticBlockStore", "kubernetes.io/aws-ebs", "ebs.csi.aws.com", Some("topology.ebs.csi.aws.com/zone")),
    migrated("azureDisk", "kubernetes.io/azure-disk", "disk.csi.azure.com", None),
    migrated("azureFile", "kubernetes.io/azure-file", "file.csi.azure.com", None),
    migrated("cinder", "kubernetes.io/cinder", "cinder.csi.openstack.org", Some("topology.cinder.csi.openstack.org/zone")),
    migrated("gcePersistentDisk", "kubernetes.io/gce-pd", "pd.csi.storage.gke.io", Some("topology.gke.io/zone")),
    migrated("portworxVolume", "kubernetes.io/portworx-volume", "pxd.portworx.com", None),
    migrated("vsphereVolume", "kubernetes.io/vsphere-volume", "csi.vsphere.vmware.com", Some("topology.csi.vmware.com/zone")),
];

/// Volume types that are not supported, and what to use instead.
pub const REMOVED: [(&str, &str); 8] = [
    ("fc", "use your storage array's CSI driver, or a `local` PersistentVolume for the device"),
    ("flexVolume", "FlexVolume is deprecated; use the vendor's CSI driver"),
    ("flocker", "Flocker is discontinued; use a PersistentVolumeClaim, with the default class or a CSI driver"),
    ("photonPersistentDisk", "Photon Controller is discontinued; use the CSI driver csi.vsphere.vmware.com"),
    ("quobyte", "Kubernetes has removed this type; use Quobyte's CSI driver"),
    ("rbd", "Kubernetes has removed this type; use the CSI driver rbd.csi.ceph.com"),
    ("scaleIO", "Kubernetes has removed this type; use Dell's CSI driver for PowerFlex"),
    ("storageos", "StorageOS is discontinued; use a PersistentVolumeClaim, with the default class or a CSI driver"),
];

const ZONE_LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone"];
const REGION_LABELS: [&str; 2] = ["topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/region"];
/// Separates the zones of a regional disk in a label.
const ZONE_SEPARATOR: &str = "__";

/// What to use instead of an unsupported volume type, given by its field, such as `flocker`.
pub fn removed_type(field: &str) -> Option<&'static str> {
    REMOVED.iter().find(|(removed, _)| *removed == field).map(|(_, advice)| *advice)
}

/// The CSI driver that replaces an in-tree provisioner, such as `kubernetes.io/aws-ebs`.
pub fn driver_of_provisioner(provisioner: &str) -> Option<&'static str> {
    MIGRATED.iter().find(|kind| kind.provisioner == provisioner).map(|kind| kind.driver)
}

/// The volume with `spec.csi` in place of its in-tree source; `None` if it is of no migrated type.
pub fn persistent_volume(volume: &PersistentVolume) -> Option<Result<PersistentVolume, String>> {
    let spec = volume.spec.as_ref()?;
    // In the order of `MIGRATED`.
    let present = [
        spec.aws_elastic_block_store.is_some(),
        spec.azure_disk.is_some(),
        spec.azure_file.is_some(),
        spec.cinder.is_some(),
        spec.gce_persistent_disk.is_some(),
        spec.portworx_volume.is_some(),
        spec.vsphere_volume.is_some(),
    ];
    let kind = &MIGRATED[present.iter().position(|present| *present)?];
    let volume = serde_json::to_value(volume).map_err(|error| error.to_string());
    Some(volume.and_then(|volume| translate(kind, volume)).and_then(typed))
}

/// A pod's inline volume as a PersistentVolume with `spec.csi`; `None` if it is of no migrated type.
pub fn inline_volume(volume: &Volume, pod_namespace: &str) -> Option<Result<PersistentVolume, String>> {
    // In the order of `MIGRATED`.
    let present = [
        volume.aws_elastic_block_store.is_some(),
        volume.azure_disk.is_some(),
        volume.azure_file.is_some(),
        volume.cinder.is_some(),
        volume.gce_persistent_disk.is_some(),
        volume.portworx_volume.is_some(),
        volume.vsphere_volume.is_some(),
    ];
    let kind = &MIGRATED[present.iter().position(|present| *present)?];
    let volume = serde_json::to_value(volume).map_err(|error| error.to_string());
    Some(volume.and_then(|volume| translate_inline(kind, &volume, pod_namespace)).and_then(typed))
}

fn typed(volume: Value) -> Result<PersistentVolume, String> {
    crate::decoders::from_value(&volume).map_err(|error| error.to_string())
}

fn translate_inline(kind: &Migrated, volume: &Value, namespace: &str) -> Result<Value, String> {
    let mut source = volume[kind.field].clone();
    let disk = core::GCEPersistentDiskVolumeSource::like(&volume[kind.field]);
    let mode = match kind.field {
        "azureFile" => "ReadWriteMany",
        "gcePersistentDisk" | "portworxVolume" if disk.read_only() => "ReadOnlyMany",
        _ => "ReadWriteOnce",
    };
    if kind.field == "azureFile" {
        core::AzureFilePersistentVolumeSource::edit(&mut source).secret_namespace().set_json(namespace);
    }
    let mut inline = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": core::Volume::of(volume).name() },
        "spec": { "accessModes": [mode], "volumeMode": "Filesystem" },
    });
    core::PersistentVolume::edit(&mut inline).spec().member(kind.field).set_json(source);
    let mut translated = translate(kind, inline)?;
    let handle = core::PersistentVolume::of(&translated).spec().csi().volume_handle();
    let name = match kind.field {
        "azureDisk" | "azureFile" => handle.to_owned(),
        "gcePersistentDisk" => format!("{}-{}", kind.driver, disk.pd_name()),
        _ => format!("{}-{handle}", kind.driver),
    };
    core::PersistentVolume::edit(&mut translated).metadata().name().set_json(name);
    Ok(translated)
}

fn translate(kind: &Migrated, mut volume: Value) -> Result<Value, String> {
    let source = core::PersistentVolume::of(&volume).spec().member(kind.field).to_json();
    let csi = driver_fields(kind.field, &source, &volume)?;
    let mut editor = core::PersistentVolume::edit(&mut volume);
    let mut spec = editor.spec();
    spec.member(kind.field).unset();
    spec.csi().set_json(csi);
    spec.csi().driver().set(kind.driver);
    // In this type both fields are optional, so an absent one stays absent.
    let common = core::AzureDiskVolumeSource::like(&source);
    spec.csi().fs_type().set_json(common.fs_type());
    spec.csi().read_only().set_json(common.read_only());
    if kind.field == "gcePersistentDisk"
        && let Some(modes) = spec.view().access_modes().present()
    {
        // The driver takes one mode, and no disk can be written by several nodes.
        let read_only = !modes.is_empty() && modes.iter().all(|mode| mode == "ReadOnlyMany");
        spec.access_modes().set_json([if read_only { "ReadOnlyMany" } else { "ReadWriteOnce" }]);
    }
    if let Some(zone_key) = kind.zone_key {
        move_topology(&mut volume, &ZONE_LABELS, zone_key);
        match kind.field {
            "vsphereVolume" => move_topology(&mut volume, &REGION_LABELS, "topology.csi.vmware.com/region"),
            _ => drop(rename_topology(&mut volume, &REGION_LABELS, REGION_LABELS[0])),
        }
    }
    Ok(volume)
}

/// The fields of `spec.csi` that differ by type.
fn driver_fields(field: &str, source: &Value, volume: &Value) -> Result<Value, String> {
    let mut attributes = BTreeMap::new();
    let handle = match field {
        "awsElasticBlockStore" => {
            let disk = core::AWSElasticBlockStoreVolumeSource::of(source);
            attributes.insert("partition", disk.partition().to_string());
            ebs_handle(disk.volume_id())?
        }
        "azureDisk" => {
            let disk = core::AzureDiskVolumeSource::of(source);
            if let Some(kind) = disk.kind().filter(|kind| !kind.eq_ignore_ascii_case("Managed")) {
                return Err(format!("the CSI driver has no Azure disks of kind {kind}: use a disk of kind Managed"));
            }
            attributes.insert("kind", "Managed".to_owned());
            attributes.extend(disk.caching_mode().map(|mode| ("cachingmode", mode.to_owned())));
            attributes.extend(disk.fs_type().map(|name| ("fstype", name.to_owned())));
            disk.disk_uri().to_owned()
        }
        "azureFile" => return azure_file(source, volume),
        "gcePersistentDisk" => {
            let disk = core::GCEPersistentDiskVolumeSource::of(source);
            let partition = disk.partition();
            attributes.insert("partition", if partition == 0 { String::new() } else { partition.to_string() });
            format!("projects/UNSPECIFIED/{}/disks/{}", gce_location(volume)?, disk.pd_name())
        }
        "vsphereVolume" => {
            let disk = core::VsphereVirtualDiskVolumeSource::of(source);
            if !disk.storage_policy_name().is_empty() {
                attributes.insert("storagepolicyname", disk.storage_policy_name().to_owned());
            }
            disk.volume_path().to_owned()
        }
        _ => core::CinderVolumeSource::like(source).volume_id().to_owned(),
    };
    Ok(json!({ "volumeHandle": handle, "volumeAttributes": attributes }))
}

/// `vol-1` from `vol-1` or from `aws://ZONE/vol-1`.
fn ebs_handle(id: &str) -> Result<String, String> {
    let Some(rest) = id.strip_prefix("aws://") else { return Ok(id.to_owned()) };
    match rest.split_once('/').map(|(_, path)| path.trim_matches('/')) {
        Some(handle) if handle.starts_with("vol-") && !handle.contains('/') => Ok(handle.to_owned()),
        _ => Err(format!("volumeID {id:?} is not valid: use vol-ID or aws://ZONE/vol-ID")),
    }
}

fn azure_file(source: &Value, volume: &Value) -> Result<Value, String> {
    let source = core::AzureFilePersistentVolumeSource::of(source);
    let namespace =
        source.secret_namespace().unwrap_or(core::PersistentVolume::of(volume).spec().claim_ref().namespace());
    let namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
    let namespace =
        namespace.ok_or("the Secret of an unbound azureFile volume has no namespace: set secretNamespace")?;
    let (secret, share) = (source.secret_name(), source.share_name());
    let account = secret.strip_circumfix("azure-storage-account-", "-secret");
    let metadata = view::metadata(volume);
    let group = metadata.annotations().get("kubernetes.io/azure-file-resource-group").unwrap_or_default();
    Ok(json!({
        "volumeHandle": ([group, account.unwrap_or(secret), share, metadata.name(), namespace].join("#")),
        "volumeAttributes": { "sharename": share },
        "nodeStageSecretRef": { "name": secret, "namespace": namespace },
    }))
}

/// The sorted values of the first of these labels that the volume has.
fn label_values<'a>(volume: &'a Value, keys: &[&str]) -> BTreeSet<&'a str> {
    let label = keys.iter().find_map(|key| view::metadata(volume).labels().get(key)).unwrap_or_default();
    label.split(ZONE_SEPARATOR).map(str::trim).filter(|value| !value.is_empty()).collect()
}

/// `zones/ZONE`, or `regions/REGION` for a disk in several zones.
fn gce_location(volume: &Value) -> Result<String, String> {
    let zones = Vec::from_iter(label_values(volume, &[ZONE_LABELS[1], ZONE_LABELS[0]]));
    let regions: BTreeSet<_> = zones.iter().map(|zone| zone.rsplit_once('-').map(|(region, _)| region)).collect();
    match (zones.as_slice(), regions.first()) {
        ([], _) => Ok("zones/UNSPECIFIED".to_owned()),
        ([zone], _) => Ok(format!("zones/{zone}")),
        (_, Some(Some(region))) if regions.len() == 1 => Ok(format!("regions/{region}")),
        _ => Err(format!("the zones {} are not in one region: correct the volume's zone label", zones.join(", "))),
    }
}

/// Renames these keys in the node affinity; false if it has none of them.
fn rename_topology(volume: &mut Value, from: &[&str], to: &str) -> bool {
    let mut volume = core::PersistentVolume::edit(volume);
    let mut found = false;
    for mut term in volume.spec().node_affinity().required().node_selector_terms().iter_mut() {
        for mut expression in term.match_expressions().iter_mut().filter(|it| from.contains(&it.view().key())) {
            expression.key().set(to);
            found = true;
        }
    }
    found
}

/// Makes the node affinity require the driver's label where the affinity or the labels name one of Kubernetes'.
fn move_topology(volume: &mut Value, from: &[&str], to: &str) {
    if rename_topology(volume, from, to) {
        return;
    }
    let values = label_values(volume, from);
    if values.is_empty() {
        return;
    }
    let requirement = json!({ "key": to, "operator": "In", "values": values });
    let mut volume = core::PersistentVolume::edit(volume);
    if volume.view().spec().node_affinity().required().node_selector_terms().is_empty() {
        volume.spec().node_affinity().required().node_selector_terms().push_json(json!({}));
    }
    for mut term in volume.spec().node_affinity().required().node_selector_terms().iter_mut() {
        term.match_expressions().push_json(requirement.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_volume(labels: &Value, spec: &Value) -> Result<Value, String> {
        let volume = json!({ "metadata": { "name": "data", "labels": labels }, "spec": spec });
        let translated = persistent_volume(&serde_json::from_value(volume).unwrap()).unwrap()?;
        Ok(serde_json::to_value(translated).unwrap()["spec"].take())
    }

    fn text(value: &Value) -> &str {
        value.as_str().unwrap_or_default()
    }

    #[test]
    fn every_type_gets_its_driver_and_handle_inline_and_as_a_persistent_volume() {
        let uri = "/subscriptions/s/resourceGroups/g/providers/Microsoft.Compute/disks/d";
        let sources = [
            (json!({ "volumeID": "aws://eu-west-1a/vol-1", "partition": 2 }), "vol-1", json!({ "partition": "2" })),
            (json!({ "diskName": "d", "diskURI": uri, "kind": "Managed" }), uri, json!({ "kind": "Managed" })),
            (
                json!({ "secretName": "azure-storage-account-acme-secret", "shareName": "s" }),
                "#acme#s#data#shop",
                json!({ "sharename": "s" }),
            ),
            (json!({ "volumeID": "id" }), "id", json!({})),
            (json!({ "pdName": "d" }), "projects/UNSPECIFIED/zones/UNSPECIFIED/disks/d", json!({ "partition": "" })),
            (json!({ "volumeID": "id" }), "id", json!({})),
            (
                json!({ "volumePath": "[ds] a.vmdk", "storagePolicyName": "gold" }),
                "[ds] a.vmdk",
                json!({ "storagepolicyname": "gold" }),
            ),
        ];
        for (kind, (source, handle, attributes)) in MIGRATED.iter().zip(sources) {
            let (mut spec, mut inline) = (json!({ "claimRef": { "namespace": "shop" } }), json!({ "name": "data" }));
            spec[kind.field] = source.clone();
            inline[kind.field] = source;
            let spec = of_volume(&json!({}), &spec).unwrap();
            let csi = &spec["csi"];
            assert_eq!((text(&csi["driver"]), text(&csi["volumeHandle"])), (kind.driver, handle));
            assert_eq!(csi["volumeAttributes"], attributes);
            assert!(spec.get(kind.field).is_none());
            let inline = inline_volume(&serde_json::from_value(inline).unwrap(), "shop").unwrap().unwrap();
            assert_eq!(&serde_json::to_value(inline).unwrap()["spec"]["csi"], csi);
            assert_eq!(driver_of_provisioner(kind.provisioner), Some(kind.driver));
        }
        assert!(inline_volume(&Volume::default(), "shop").is_none());
    }

    #[test]
    fn zones_become_the_drivers_node_affinity() {
        let labels = json!({ "topology.kubernetes.io/zone": "us-east1-b__us-east1-c" });
        let disk = json!({ "gcePersistentDisk": { "pdName": "d" }, "accessModes": ["ReadWriteMany", "ReadOnlyMany"] });
        let spec = of_volume(&labels, &disk).unwrap();
        assert_eq!(spec["csi"]["volumeHandle"], "projects/UNSPECIFIED/regions/us-east1/disks/d");
        assert_eq!(spec["accessModes"], json!(["ReadWriteOnce"]));
        let affinity = |key: &str| {
            let expression = json!({ "key": key, "operator": "In", "values": ["us-east1-b", "us-east1-c"] });
            json!({ "required": { "nodeSelectorTerms": [{ "matchExpressions": [expression] }] } })
        };
        assert_eq!(spec["nodeAffinity"], affinity("topology.gke.io/zone"));
        let disk = json!({ "awsElasticBlockStore": { "volumeID": "vol-1" }, "nodeAffinity": affinity(ZONE_LABELS[1]) });
        assert_eq!(of_volume(&json!({}), &disk).unwrap()["nodeAffinity"], affinity("topology.ebs.csi.aws.com/zone"));
    }

    #[test]
    fn what_no_driver_can_serve_is_an_error_that_names_the_fix() {
        let zones = json!({ "topology.kubernetes.io/zone": "us-east1-b__us-west1-a" });
        for (spec, fix) in [
            (json!({ "awsElasticBlockStore": { "volumeID": "aws://zone/disk" } }), "aws://ZONE/vol-ID"),
            (json!({ "azureDisk": { "diskName": "d", "diskURI": "u", "kind": "Shared" } }), "kind Managed"),
            (json!({ "azureFile": { "secretName": "s", "shareName": "s" } }), "set secretNamespace"),
            (json!({ "gcePersistentDisk": { "pdName": "d" } }), "zone label"),
        ] {
            let error = of_volume(&zones, &spec).unwrap_err();
            assert!(error.contains(fix), "{error}");
        }
    }
}
