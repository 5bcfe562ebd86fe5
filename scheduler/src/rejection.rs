//! Why a pod gets no node: the reasons, their wording, and the message that lists them.
//!
//! The sentences are Kubernetes' own, because users and tools search for them. Only this module writes or reads them.

use std::borrow::Cow;

/// Between the number of nodes and the reasons.
const AVAILABLE: &str = " nodes are available: ";
const SEPARATOR: &str = ", ";
/// After the reasons, before what preemption has found.
pub(crate) const PREEMPTION: &str = " preemption: ";
/// After those, the start of each sentence of advice about a claim.
pub(crate) const ADVICE: &str = "Claim ";
/// Of a text from elsewhere in a sentence, in characters.
const QUOTED_MAX: usize = 400;

/// Each variant with its sentence: a fixed one, or the pieces that precede and follow each of its fields.
macro_rules! rejections {
    (
        fixed { $($(#[$fixed_doc:meta])* $fixed:ident = $sentence:literal,)* }
        with_fields { $($(#[$doc:meta])* $variant:ident = $start:literal $($field:ident $after:literal)+,)* }
    ) => {
        /// A reason why a pod cannot have a node, or any node.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Rejection<'a> {
            $($(#[$fixed_doc])* $fixed,)*
            $($(#[$doc])* $variant { $(#[doc = concat!("The ", stringify!($field), ".")] $field: &'a str),+ },)*
        }

        impl<'a> Rejection<'a> {
            /// Every variant, with the names of its fields as their values.
            #[cfg(test)]
            const ALL: &'static [Rejection<'static>] =
                &[$(Rejection::$fixed,)* $(Rejection::$variant { $($field: stringify!($field)),+ },)*];

            /// As users see it.
            pub fn sentence(self) -> Cow<'static, str> {
                match self {
                    $(Self::$fixed => Cow::Borrowed($sentence),)*
                    $(Self::$variant { $($field),+ } => Cow::Owned([$start, $($field, $after),+].concat()),)*
                }
            }

            /// The reason with exactly this sentence.
            pub fn parse(sentence: &'a str) -> Option<Self> {
                match sentence {
                    $($sentence => return Some(Self::$fixed),)*
                    _ => {}
                }
                $(if let Some([$($field),+]) = fields(sentence, $start, [$($after),+]) {
                    return Some(Self::$variant { $($field),+ });
                })*
                None
            }
        }
    };
}

rejections! {
    fixed {
        /// The cluster has no node.
        NoNodes = "no nodes available to schedule pods",
        /// The node is cordoned.
        Cordoned = "node(s) were unschedulable",
        /// The pod names another node.
        NodeName = "node(s) didn't match the requested node name",
        /// As in Kubernetes the taint is not named: the pod's owner may have no right to read nodes.
        Taint = "node(s) had untolerated taint(s)",
        /// The node does not match the pod's `nodeSelector` or required node affinity.
        NodeAffinity = "node(s) didn't match Pod's node affinity/selector",
        /// The node does not match the affinity that the profile adds.
        AddedNodeAffinity = "node(s) didn't match scheduler-enforced node affinity",
        /// The pod's node affinity names other nodes.
        NotNamedByAffinity = "node(s) didn't satisfy plugin(s) [NodeAffinity]",
        /// No name satisfies the pod's node affinity.
        NodeAffinityConflict = "pod affinity terms conflict",
        /// A host port is taken.
        HostPort = "node(s) didn't have free ports for the requested pod ports",
        /// The node has as many pods as it takes.
        TooManyPods = "Too many pods",
        /// Another pod on the node writes to the same inline disk.
        DiskConflict = "node(s) had no available disk",
        /// Another pod has a `ReadWriteOncePod` claim of this one.
        ClaimInUse = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod",
        /// The node has as many volumes of a driver as it takes.
        VolumeLimit = "node(s) exceed max volume count",
        /// The node cannot reach a bound volume.
        VolumeUnreachable = "node(s) didn't match PersistentVolume's node affinity",
        /// No volume exists or can be created for a claim there.
        NoVolume = "node(s) didn't find available persistent volumes to bind",
        /// The driver has too little capacity there.
        NoCapacity = "node(s) did not have enough free storage",
        /// The volume of a bound claim does not exist.
        VolumeGone = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)",
        /// A bound volume is in another zone or region.
        VolumeZone = "node(s) had no available volume zone",
        /// A claim that does not wait for its pod is not bound yet.
        UnboundClaims = "pod has unbound immediate PersistentVolumeClaims",
        /// The skew would be too large.
        TopologySpread = "node(s) didn't match pod topology spread constraints",
        /// The node lacks the label of a spread constraint.
        TopologyLabel = "node(s) didn't match pod topology spread constraints (missing required label)",
        /// The pods that this one must be near are elsewhere.
        PodAffinity = "node(s) didn't match pod affinity rules",
        /// A pod that this one must avoid is there.
        PodAntiAffinity = "node(s) didn't match pod anti-affinity rules",
        /// A pod that must avoid this one is there.
        ExistingAntiAffinity = "node(s) didn't satisfy existing pods anti-affinity rules",
        /// The node has no free devices that satisfy all requests.
        NoDevices = "cannot allocate all claims",
        /// The same, and a driver has not published all of a pool there, or contradicts itself.
        DevicePoolUnusable = "node(s) had an incomplete or invalid pool of devices",
        /// The search for devices was given up.
        DeviceSearchLimit = "node(s) had too many devices or combinations of them to try",
        /// The requests exceed what can be allocated.
        TooManyDevices = "a claim needs more than 32 devices or the pod more than 256",
        /// The node cannot reach the devices of an allocated claim, or they have failed.
        ResourceClaimUnavailable = "resourceclaim not available on the node",
        /// A claim is reserved for as many pods as can share it.
        ResourceClaimFull = "resourceclaim in use",
        /// A new leader does not know yet which devices are allocated.
        ResourceClaimsUnread = "the scheduler has not read the ResourceClaims yet",
        /// The node has no pod of lower priority.
        NoVictims = "No preemption victims found for incoming pod",
        /// Removing pods would not change why the node is rejected.
        PreemptionUseless = "Preemption is not helpful for scheduling",
    }
    with_fields {
        /// The node has too little of a resource left.
        Insufficient = "Insufficient " resource "",
        /// A claim does not exist.
        ClaimMissing = "persistentvolumeclaim \"" claim "\" not found",
        /// The claim of a generic ephemeral volume does not exist yet.
        EphemeralClaimMissing =
            "waiting for ephemeral volume controller to create the persistentvolumeclaim \"" claim "\"",
        /// A claim has lost its volume.
        ClaimLost = "persistentvolumeclaim \"" claim "\" bound to non-existent persistentvolume \"" volume "\"",
        /// A claim is being deleted.
        ClaimDeleting = "persistentvolumeclaim \"" claim "\" is being deleted",
        /// The claim of a generic ephemeral volume belongs to something else. Both are named as `namespace/name`.
        ClaimNotOwned = "PVC " claim " was not created for pod " pod " (pod is not owner)",
        /// A claim was deleted after the node was chosen. It precedes the next variant, whose sentence includes its own.
        ClaimDeleted =
            "running PreBind plugin \"VolumeBinding\": binding volumes: persistentvolumeclaim \"" claim "\" was deleted",
        /// The claims were not bound on the chosen node.
        BindingFailed = "running PreBind plugin \"VolumeBinding\": binding volumes: " problem "",
        /// No ResourceClaim has been made from a template yet.
        ResourceClaimAwaited = "waiting for the ResourceClaim from the template \"" template "\"",
        /// A ResourceClaim does not exist.
        ResourceClaimMissing = "resourceclaim.resource.k8s.io \"" claim "\" not found",
        /// A ResourceClaim is being deleted.
        ResourceClaimDeleting = "resourceclaim \"" claim "\" is being deleted",
        /// The ResourceClaim from a template belongs to something else. Both are named as `namespace/name`.
        ResourceClaimNotOwned = "ResourceClaim " claim " was not created for Pod " pod " (Pod is not owner)",
        /// The allocation of a ResourceClaim is being written.
        ResourceClaimPending = "resource claim " claim " is in the process of being allocated",
        /// A DeviceClass does not exist.
        DeviceClassMissing = "request " request ": device class " class " does not exist",
        /// A selector of a request or of its class fails on a device.
        DeviceSelectorFailed = "request " request ": CEL " problem "",
        /// The pod has its node, and a driver has yet to report the devices as ready.
        DeviceBindingPending = "waiting for the binding conditions of resourceclaim \"" claim "\"",
        /// The ResourceClaims were not allocated or did not become ready on the chosen node.
        DeviceBindingFailed = "running PreBind plugin \"DynamicResources\": " problem "",
        /// A CSI driver that must be registered on the node is not.
        DriverMissing = "" driver " CSI driver is not installed on the node",
    }
}

/// What follows [`PREEMPTION`] when a node has suitable victims.
pub(crate) fn placement_found(node: &str, victims: usize) -> String {
    format!("found a potential placement for pod on node {node}, preempting {victims} victims")
}

/// The texts between the pieces of a sentence, if it consists of these pieces.
fn fields<'a, const N: usize>(sentence: &'a str, start: &str, after: [&str; N]) -> Option<[&'a str; N]> {
    let (mut rest, mut found) = (sentence.strip_prefix(start)?, [""; N]);
    for (index, piece) in after.into_iter().enumerate() {
        (found[index], rest) = if index + 1 == N { (rest.strip_suffix(piece)?, "") } else { rest.split_once(piece)? };
    }
    Some(found)
}

/// A name as it stands between the quotes of a sentence.
pub(crate) fn escaped(name: &str) -> String {
    let quoted = format!("{name:?}");
    quoted[1..quoted.len() - 1].to_owned()
}

/// A text from elsewhere as part of a sentence: one short line that is not taken for several reasons.
pub(crate) fn one_clause(text: &str) -> String {
    let line: String = text.lines().next().unwrap_or_default().chars().take(QUOTED_MAX).collect();
    line.replace(SEPARATOR, "; ")
}

/// The message for a pod that fits on none of so many nodes.
pub(crate) fn message(nodes: usize, mut clauses: Vec<String>) -> String {
    if nodes == 0 {
        return Rejection::NoNodes.sentence().into_owned();
    }
    clauses.sort();
    format!("0/{nodes}{AVAILABLE}{}.", clauses.join(SEPARATOR))
}

/// One reason in the message of a pod's `PodScheduled` condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clause<'a> {
    /// As it stands there, with the number of nodes.
    pub text: &'a str,
    /// `None` if this scheduler gives no such reason.
    pub rejection: Option<Rejection<'a>>,
}

/// The reasons in a message, without what it says of preemption. A message of another form is one clause.
pub fn clauses(message: &str) -> Vec<Clause<'_>> {
    let listed = message.split_once(AVAILABLE).filter(|(nodes, _)| nodes.starts_with("0/"));
    let Some((_, list)) = listed else { return vec![clause(message)] };
    let list = list.split_once(PREEMPTION).map_or(list, |(list, _)| list);
    let list = list.split_once(&format!(" {ADVICE}\"")).map_or(list, |(list, _)| list);
    list.trim_end_matches(['.', ',']).split(SEPARATOR).map(clause).collect()
}

fn clause(text: &str) -> Clause<'_> {
    let counted = text.split_once(' ').filter(|(nodes, _)| nodes.parse::<usize>().is_ok());
    Clause { text, rejection: Rejection::parse(counted.map_or(text, |(_, sentence)| sentence)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(message: &str) -> Vec<Option<Rejection<'_>>> {
        clauses(message).into_iter().map(|clause| clause.rejection).collect()
    }

    #[test]
    fn every_reason_is_read_back_alone_and_in_a_message() {
        for &rejection in Rejection::ALL {
            let sentence = rejection.sentence();
            assert_eq!(Rejection::parse(&sentence), Some(rejection));
            let (blocked, counted) =
                (message(3, vec![sentence.to_string()]), message(3, vec![format!("3 {sentence}")]));
            let advised = format!("{counted} {ADVICE}\"data\" requests 1Gi, and no node has it.");
            let preempted = format!("{counted}{PREEMPTION}{}", message(3, vec!["3 Too many pods".to_owned()]));
            for message in [sentence.to_string(), blocked, counted, advised, preempted] {
                assert_eq!(read(&message), [Some(rejection)], "{message}");
            }
        }
    }

    #[test]
    fn a_similar_sentence_is_unknown() {
        for sentence in ["node(s) had a slow disk", "Too many pods here", "persistentvolumeclaim \"a\" is odd", ""] {
            assert_eq!(Rejection::parse(sentence), None, "{sentence}");
        }
        let message = "0/3 nodes are available: 1 Insufficient example.com/gpu, 2 node(s) had a slow disk.";
        assert_eq!(read(message), [Some(Rejection::Insufficient { resource: "example.com/gpu" }), None]);
        let foreign = "1/2 tasks in gang unschedulable: 1 Pending, 2 minAvailable.";
        assert_eq!(clauses(foreign), [Clause { text: foreign, rejection: None }]);
    }
}
