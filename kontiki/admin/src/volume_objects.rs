//! What the commands read from claims and volumes.

pub(crate) use apimachinery::view::core::v1::{PersistentVolume as Volume, PersistentVolumeClaim as Claim};
use apimachinery::view::{Any, metadata};
use kontiki_api::{local_storage::DRIVER, repository::Repository, volume_backup::annotation::RESTORED_FROM};

/// It is empty if it is absent.
pub(crate) fn annotation<'a>(object: impl Into<Any<'a>>, name: &str) -> &'a str {
    metadata(object).annotations().get(name).unwrap_or_default()
}

pub(crate) fn is_local(volume: Volume<'_>) -> bool {
    volume.spec().csi().driver() == DRIVER
}

/// The node of a provisioned local volume.
pub(crate) fn node_of(volume: Volume<'_>) -> &str {
    let term = volume.spec().node_affinity().required().node_selector_terms().first();
    term.and_then(|term| term.match_expressions().first()?.values().first()).unwrap_or_default()
}

/// The claim that a volume is bound to or reserved for.
pub(crate) fn claim_of(volume: Volume<'_>) -> Repository {
    let holder = volume.spec().claim_ref();
    Repository { namespace: holder.namespace().to_owned(), claim: holder.name().to_owned() }
}

pub(crate) fn capacity_of(volume: Volume<'_>) -> Any<'_> {
    volume.spec().capacity().get("storage").unwrap_or_default()
}

/// The short ID of the backup that has filled a volume, or that was chosen for a claim.
pub(crate) fn origin_of<'a>(object: impl Into<Any<'a>>) -> Option<&'a str> {
    annotation(object, RESTORED_FROM).split_whitespace().next()
}
