//! Every annotation and label in Kontiki's domains. After a change, `make annotations` writes the reference page again.

/// An annotation that users set.
#[cfg_attr(not(test), allow(dead_code, reason = "only the reference page shows the meaning"))]
pub(super) struct Setting {
    pub(super) key: &'static str,
    /// The kinds on which it has an effect; empty for all.
    pub(super) kinds: &'static [&'static str],
    pub(super) value: Value,
    /// In Markdown, with links relative to docs/reference.
    pub(super) meaning: &'static str,
}

/// The values that an annotation's reader accepts.
#[derive(Clone, Copy)]
pub(super) enum Value {
    /// Any text; this describes what it stands for.
    Text(&'static str),
    Boolean,
    /// A Boolean that may have spaces around it.
    TrimmedBoolean,
    Interval,
    Pause,
    /// A number with this minimum.
    Count(u32),
    Namespaces,
    Addresses,
}

const POD: &[&str] = &["Pod"];
const SERVICE: &[&str] = &["Service"];
const CLAIM: &[&str] = &["PersistentVolumeClaim"];
const CLAIM_OR_CLASS: &[&str] = &["PersistentVolumeClaim", "StorageClass"];
const INGRESS_OR_GATEWAY: &[&str] = &["Ingress", "Gateway"];

const fn setting(key: &'static str, kinds: &'static [&'static str], value: Value, meaning: &'static str) -> Setting {
    Setting { key, kinds, value, meaning }
}

#[rustfmt::skip]
pub(super) const SET_BY_USERS: &[Setting] = &[
    setting("backup.kontiki.io/after", POD, Value::Text("a command"),
        "It runs after the pod's volume is copied for a [backup](volume-backups.md#annotations)"),
    setting("backup.kontiki.io/before", POD, Value::Text("a command"), "It runs before that copy"),
    setting("backup.kontiki.io/container", POD, Value::Text("a container's name"), "Both commands run there"),
    setting("backup.kontiki.io/every", CLAIM_OR_CLASS, Value::Interval, "The time between two backups"),
    setting("backup.kontiki.io/keep", CLAIM_OR_CLASS, Value::Count(1), "How many of the newest backups are kept"),
    setting("backup.kontiki.io/keep-daily", CLAIM_OR_CLASS, Value::Count(0), "For how many days the last one is kept"),
    setting("backup.kontiki.io/max-pause", CLAIM_OR_CLASS, Value::Pause, "The longest time for which a copy may pause the pods"),
    setting("backup.kontiki.io/read-live", CLAIM_OR_CLASS, Value::TrimmedBoolean,
        "Whether a large `local-path` volume may be [read while it changes](volume-backups.md#the-pause)"),
    setting("backup.kontiki.io/request", CLAIM, Value::Text("any text"), "Each new value asks for one backup"),
    setting("backup.kontiki.io/version", CLAIM, Value::Text("a backup's ID or a claim's UID"), "The backup to restore"),
    setting("kontiki.io/acme", INGRESS_OR_GATEWAY, Value::TrimmedBoolean,
        "Its [certificates](../how-to/https.md) come from the ACME CA"),
    setting("kontiki.io/acme-retry", INGRESS_OR_GATEWAY, Value::Text("any text"), "A new value ends the wait after a failed order"),
    setting("kontiki.io/allow-inline-volumes", &["StorageClass"], Value::Boolean,
        "Whether confined pods may have [inline volumes of its type](../how-to/shared-storage.md#keep-tenants-apart)"),
    setting("kontiki.io/authenticate-for", SERVICE, Value::Namespaces,
        "Their Ingresses may use it as an [authenticator](../how-to/ingress-authentication.md)"),
    setting("kontiki.io/fence", POD, Value::Boolean,
        "Its node [kills it](../how-to/lost-nodes.md#fence-a-pod) when it loses the cluster. A bad value is refused"),
    setting("kontiki.io/load-balancer-ips", SERVICE, Value::Addresses,
        "The [addresses](../how-to/load-balancer.md) that it asks for, one of each family"),
    setting("kontiki.io/proxy-nodes", &["IngressClass", "GatewayClass"], Value::Text("a label of nodes, as KEY=VALUE"),
        "Only those nodes run its proxies and [hold their TLS keys](../how-to/ingress.md#choose-the-nodes-that-answer). A bad value is refused"),
    setting("kontiki.io/prune", &[], Value::Boolean,
        "Whether it is deleted when it leaves the [manifests directory](../how-to/manifests.md#remove-objects)"),
    setting("kontiki.io/share-hosts-with", &["Ingress"], Value::Namespaces,
        "They may add paths to its [hosts](../how-to/ingress.md#share-a-host)"),
    setting("kontiki.io/shared-address", &["IngressClass"], Value::Boolean,
        "It may [share the address](../how-to/internal-ingress.md#classes-that-share-an-address) of `kontiki`"),
    setting("kontiki.io/start-without-masters", POD, Value::Boolean,
        "Whether it starts after a reboot [without a master](../explanation/without-masters.md)"),
];

/// Annotations and labels: the keys, separated by spaces, the objects that have them, and what they record.
#[rustfmt::skip]
pub(super) const WRITTEN_BY_KONTIKI: &[(&str, &str, &str)] = &[
    ("backup.kontiki.io/damage", "PersistentVolume", "Damage that a backup has found in its repository; remove it to acknowledge that"),
    ("backup.kontiki.io/failed-restores", "PersistentVolume", "The restores that have met damage, and whether a backup has verified its repository since"),
    ("backup.kontiki.io/restored-from", "PersistentVolume, PersistentVolumeClaim", "The backup that it was created from, and its time"),
    ("backup.kontiki.io/restored-namespace", "Namespace", "The UID of the namespace that was [restored](../how-to/restore-a-namespace.md) into it"),
    ("backup.kontiki.io/restoring", "Namespace, its objects", "The restore of the namespace is unfinished"),
    ("backup.kontiki.io/state", "PersistentVolume", "Its last backups, and the error of a failing one"),
    ("kontiki.io/acme-directory kontiki.io/issued-by", "Secret", "The CA of its certificate, and the label that lets Kontiki renew it"),
    ("kontiki.io/acme-status", "Ingress, Gateway", "Why a certificate is missing or is not renewed, in lines `REASON: MESSAGE` or `REASON: Secret NAME: MESSAGE`"),
    ("kontiki.io/api-only kontiki.io/message", "Lease", "The label of a master that serves only the API, and the reason"),
    ("kontiki.io/writes-in-doubt", "Lease", "The label of a master that keeps writes which the cluster may have lost"),
    ("kontiki.io/damaged-files", "Lease", "The label of a master that has found damaged files on its disk"),
    ("kontiki.io/alerts-failing", "Lease", "The label of a receiver of alerts that keeps failing"),
    ("kontiki.io/api-vip kontiki.io/external-addresses", "EndpointSlice", "The masters' virtual and external addresses"),
    ("kontiki.io/applied-generation kontiki.io/applied-hash kontiki.io/last-applied kontiki.io/release kontiki.io/reported",
        "the objects of a proxy", "What its controller last wrote and reported"),
    ("kontiki.io/builtin-image", "Node", "A label with the release of the proxy's image that it can make"),
    ("kontiki.io/disabled", "Service", "On `kubernetes`, the `--disable` list of the leading master"),
    ("kontiki.io/external-address", "Node", "Which of its external addresses its agent has set"),
    ("kontiki.io/failed-daemon-pods", "Pod", "How many pods of its DaemonSet have failed on its node in a row"),
    ("kontiki.io/fence-heartbeat-time", "Lease", "The last renewal by an agent that enforces fences"),
    ("kontiki.io/fenced-volumes", "Node", "The volumes that it stops writing to when its fence runs out"),
    ("kontiki.io/heard-nodes kontiki.io/missed-nodes", "Lease", "The nodes that its agent [observes](../explanation/unreachable-nodes.md), and those that it has missed for 10 s"),
    ("kontiki.io/helm-image kontiki.io/helm-inputs kontiki.io/helm-release kontiki.io/helm-retry", "HelmChart, Job", "What Helm was run with, how often, and where it keeps the release"),
    ("kontiki.io/lost", "Node", "Most of its observers have lost it, so connections to its pods are reset"),
    ("kontiki.io/network kontiki.io/paths", "Node", "Its WireGuard keys, and the state of its paths to other nodes"),
    ("kontiki.io/per-node kontiki.io/proxy", "the objects of a proxy", "Labels for the pods of its DaemonSet, and with its name"),
    ("kontiki.io/recent-failures", "Job", "How many pods have failed since the last success, and when the last one did, for its back-off"),
    ("kontiki.io/recycled-claim", "Pod", "The claim whose data it erases"),
    ("kontiki.io/restored", "Node, CronJob, Job", "The Node had attached volumes in the backup that the cluster was restored from. The others are suspended until that copy takes over"),
    ("kontiki.io/scheduled-runs", "CronJob", "The spans of scheduled times that have run, so that a clock that is set back repeats none"),
    ("kontiki.io/simulated", "Node", "The label and taint of a [simulated node](../how-to/simulated-nodes.md)"),
    ("kontiki.io/static-pod-file", "Pod", "The file of a static pod"),
    ("kontiki.io/table-format", "Pod", "A label of a proxy's pods with the newest format of tables that they read"),
    ("kontiki.io/volume", "VolumeAttachment", "The unique name of its volume"),
    ("local.kontiki.io/built-in local.kontiki.io/yielded-default", "StorageClass", "Kontiki has created it; another class is the default"),
    ("local.kontiki.io/candidate-nodes", "PersistentVolume", "The nodes that could have its new data. The scheduler takes them in place of its node affinity"),
    ("local.kontiki.io/delete local.kontiki.io/report storage.kontiki.io/tasks", "Node", "Its local volumes at feature level 1. The migration of that data removes them"),
    ("local.kontiki.io/form local.kontiki.io/node local.kontiki.io/size", "VolumeSnapshotContent", "The form, node and size of its data"),
    ("local.kontiki.io/hold", "PersistentVolume", "It is being moved or restored, so no further pod may mount it"),
    ("local.kontiki.io/restoring", "PersistentVolume", "The backup that a VolumeRestore writes into it"),
];
