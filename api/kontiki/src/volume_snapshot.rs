//! Views of the kinds of `snapshot.storage.k8s.io/v1`, which the local driver serves.

use apimachinery::view::core::v1::ObjectReference;
use apimachinery::view::meta::v1::ObjectMeta;
use apimachinery::view::{Any, Entries};

apimachinery::view! {
    /// A user's request for a snapshot.
    pub struct VolumeSnapshot, VolumeSnapshotMut {
        "metadata" metadata: ObjectMeta<'a>,
        "spec" spec: SnapshotSpec<'a>,
        "status" status: SnapshotStatus<'a>,
    }

    /// The spec of a [`VolumeSnapshot`].
    pub struct SnapshotSpec, SnapshotSpecMut {
        "source" source: SnapshotSource<'a>,
        "volumeSnapshotClassName" volume_snapshot_class_name: Option<&'a str>,
    }

    /// A claim to take a snapshot of, or a content that exists.
    pub struct SnapshotSource, SnapshotSourceMut {
        "persistentVolumeClaimName" persistent_volume_claim_name: Option<&'a str>,
        "volumeSnapshotContentName" volume_snapshot_content_name: Option<&'a str>,
    }

    /// The status of a [`VolumeSnapshot`].
    pub struct SnapshotStatus, SnapshotStatusMut {
        "boundVolumeSnapshotContentName" bound_volume_snapshot_content_name: Option<&'a str>,
        "creationTime" creation_time: Any<'a>,
        "readyToUse" ready_to_use: bool,
        "restoreSize" restore_size: Any<'a>,
        "error" error: SnapshotError<'a>,
    }

    /// Why a snapshot failed.
    pub struct SnapshotError, SnapshotErrorMut {
        "time" time: Any<'a>,
        "message" message: Option<&'a str>,
    }

    /// A snapshot as its driver knows it.
    pub struct VolumeSnapshotContent, VolumeSnapshotContentMut {
        "metadata" metadata: ObjectMeta<'a>,
        "spec" spec: ContentSpec<'a>,
        "status" status: ContentStatus<'a>,
    }

    /// The spec of a [`VolumeSnapshotContent`].
    pub struct ContentSpec, ContentSpecMut {
        "deletionPolicy" deletion_policy: &'a str,
        "driver" driver: &'a str,
        "source" source: ContentSource<'a>,
        "sourceVolumeMode" source_volume_mode: Option<&'a str>,
        "volumeSnapshotClassName" volume_snapshot_class_name: Option<&'a str>,
        "volumeSnapshotRef" volume_snapshot_ref: ObjectReference<'a>,
    }

    /// A volume to take a snapshot of, or a snapshot that exists.
    pub struct ContentSource, ContentSourceMut {
        "snapshotHandle" snapshot_handle: Option<&'a str>,
        "volumeHandle" volume_handle: Option<&'a str>,
    }

    /// The status of a [`VolumeSnapshotContent`]. Its time is in nanoseconds, and its size in bytes.
    pub struct ContentStatus, ContentStatusMut {
        "creationTime" creation_time: Option<i64>,
        "readyToUse" ready_to_use: bool,
        "restoreSize" restore_size: Option<i64>,
        "snapshotHandle" snapshot_handle: Option<&'a str>,
        "error" error: SnapshotError<'a>,
    }

    /// How a driver takes snapshots.
    pub struct VolumeSnapshotClass, VolumeSnapshotClassMut {
        "metadata" metadata: ObjectMeta<'a>,
        "deletionPolicy" deletion_policy: &'a str,
        "driver" driver: &'a str,
        "parameters" parameters: Entries<'a, &'a str>,
    }
}
