//! The support status of each pod field.

use super::Support::{self, Elsewhere, Honoured, NotEnforced, Refused};

/// A type of the API, some of its fields (separated by spaces), and what becomes of them.
pub(super) type Entry = (&'static str, &'static str, Support);

const SCHEDULER: Support = Elsewhere("read by the scheduler");
const WINDOWS: Support = Elsewhere("read by Windows nodes only, as in Kubernetes");

#[rustfmt::skip]
pub(super) const TABLE: &[Entry] = &[
    ("PodSpec", "activeDeadlineSeconds affinity containers dnsConfig dnsPolicy enableServiceLinks ephemeralContainers \
        hostAliases hostIPC hostNetwork hostPID hostUsers hostname hostnameOverride imagePullSecrets initContainers nodeName \
        nodeSelector os overhead priority readinessGates resources restartPolicy runtimeClassName securityContext \
        serviceAccountName setHostnameAsFQDN shareProcessNamespace subdomain terminationGracePeriodSeconds tolerations volumes",
        Honoured),
    ("PodSpec", "automountServiceAccountToken priorityClassName serviceAccount", Elsewhere("applied by the API server")),
    ("PodSpec", "preemptionPolicy schedulerName schedulingGates topologySpreadConstraints", SCHEDULER),
    ("PodSpec", "schedulingGroup", Refused("the scheduler places pods one by one; remove the field")),
    ("PodSpec", "evictionResponders", Refused("use a PodDisruptionBudget and a preStop hook")),
    ("Affinity", "nodeAffinity", Honoured),
    ("Affinity", "podAffinity podAntiAffinity", SCHEDULER),
    ("NodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution", Honoured),
    ("NodeAffinity", "preferredDuringSchedulingIgnoredDuringExecution", SCHEDULER),
    ("NodeSelector", "nodeSelectorTerms", Honoured),
    ("NodeSelectorTerm", "matchExpressions matchFields", Honoured),
    ("NodeSelectorRequirement", "key operator values", Honoured),
    ("Toleration", "effect key operator tolerationSeconds value", Honoured),
    ("HostAlias", "hostnames ip", Honoured),
    ("LocalObjectReference", "name", Honoured),
    ("PodDNSConfig", "nameservers options searches", Honoured),
    ("PodDNSConfigOption", "name value", Honoured),
    ("PodOS", "name", Honoured),
    ("PodReadinessGate", "conditionType", Honoured),

    ("Container", "args command env envFrom image imagePullPolicy lifecycle livenessProbe name ports readinessProbe \
        resizePolicy resources restartPolicy restartPolicyRules securityContext startupProbe stdin stdinOnce \
        terminationMessagePath terminationMessagePolicy tty volumeDevices volumeMounts workingDir", Honoured),
    ("EphemeralContainer", "args command env envFrom image imagePullPolicy name securityContext stdin stdinOnce \
        targetContainerName terminationMessagePath terminationMessagePolicy tty volumeDevices volumeMounts workingDir", Honoured),
    ("EphemeralContainer", "lifecycle livenessProbe ports readinessProbe resizePolicy resources restartPolicy \
        restartPolicyRules startupProbe", Elsewhere("forbidden by the API server, as in Kubernetes")),
    ("ContainerPort", "containerPort hostIP hostPort name protocol", Honoured),
    ("ContainerResizePolicy", "resourceName restartPolicy", Honoured),
    ("ContainerRestartRule", "action exitCodes", Honoured),
    ("ContainerRestartRuleOnExitCodes", "operator values", Honoured),
    ("ResourceRequirements", "claims limits requests", Honoured),
    ("PodSpec", "resourceClaims", Honoured),
    ("PodResourceClaim", "name resourceClaimName resourceClaimTemplateName", Honoured),
    ("ResourceClaim", "name request", Honoured),

    ("EnvFromSource", "configMapRef prefix secretRef", Honoured),
    ("ConfigMapEnvSource", "name optional", Honoured),
    ("SecretEnvSource", "name optional", Honoured),
    ("EnvVar", "name value valueFrom", Honoured),
    ("EnvVarSource", "configMapKeyRef fieldRef fileKeyRef resourceFieldRef secretKeyRef", Honoured),
    ("ConfigMapKeySelector", "key name optional", Honoured),
    ("SecretKeySelector", "key name optional", Honoured),
    ("FileKeySelector", "key optional path volumeName", Honoured),
    ("ObjectFieldSelector", "apiVersion fieldPath", Honoured),
    ("ResourceFieldSelector", "containerName divisor resource", Honoured),

    ("Probe", "exec failureThreshold grpc httpGet initialDelaySeconds periodSeconds successThreshold tcpSocket \
        terminationGracePeriodSeconds timeoutSeconds", Honoured),
    ("Lifecycle", "postStart preStop stopSignal", Honoured),
    ("LifecycleHandler", "exec httpGet sleep", Honoured),
    ("LifecycleHandler", "tcpSocket", NotEnforced("the hook fails, as in Kubernetes; use exec, httpGet or sleep")),
    ("ExecAction", "command", Honoured),
    ("GRPCAction", "mode port service", Honoured),
    ("HTTPGetAction", "host httpHeaders path port protocol scheme", Honoured),
    ("HTTPHeader", "name value", Honoured),
    ("SleepAction", "seconds", Honoured),
    ("TCPSocketAction", "host port", Honoured),

    ("PodSecurityContext", "appArmorProfile fsGroup runAsGroup runAsNonRoot runAsUser seccompProfile supplementalGroups \
        supplementalGroupsPolicy sysctls", Honoured),
    ("PodSecurityContext", "fsGroupChangePolicy", Honoured),
    ("PodSecurityContext", "seLinuxChangePolicy seLinuxOptions", SELINUX),
    ("PodSecurityContext", "windowsOptions", WINDOWS),
    ("SecurityContext", "allowPrivilegeEscalation appArmorProfile capabilities privileged procMount readOnlyRootFilesystem \
        runAsGroup runAsNonRoot runAsUser seccompProfile", Honoured),
    ("SecurityContext", "seLinuxOptions", SELINUX),
    ("SecurityContext", "windowsOptions", WINDOWS),
    ("AppArmorProfile", "localhostProfile type", Honoured),
    ("Capabilities", "add drop", Honoured),
    ("SeccompProfile", "localhostProfile type", Honoured),
    ("Sysctl", "name value", Honoured),

    ("VolumeMount", "bindMountOptions mountPath mountPropagation name readOnly recursiveReadOnly subPath subPathExpr", Honoured),
    ("Volume", "configMap downwardAPI emptyDir hostPath image name projected secret", Honoured),
    ("Volume", "csi ephemeral persistentVolumeClaim", Honoured),
    ("VolumeDevice", "devicePath name", Honoured),
    ("CSIVolumeSource", "driver fsType nodePublishSecretRef readOnly volumeAttributes", Honoured),
    ("EphemeralVolumeSource", "volumeClaimTemplate", Elsewhere("read by the controller that creates the claim")),
    ("PersistentVolumeClaimVolumeSource", "claimName readOnly", Honoured),
    ("ConfigMapVolumeSource", "defaultMode defaultUser items name optional", Honoured),
    ("DownwardAPIVolumeSource", "defaultMode defaultUser items", Honoured),
    ("DownwardAPIVolumeFile", "fieldRef mode path resourceFieldRef user", Honoured),
    ("EmptyDirVolumeSource", "medium mode sizeLimit", Honoured),
    ("HostPathVolumeSource", "path type", Honoured),
    ("ImageVolumeSource", "pullPolicy reference", Honoured),
    ("KeyToPath", "key mode path user", Honoured),
    ("ProjectedVolumeSource", "defaultMode defaultUser sources", Honoured),
    ("SecretVolumeSource", "defaultMode defaultUser items optional secretName", Honoured),
    ("VolumeProjection", "configMap downwardAPI secret serviceAccountToken", Honoured),
    ("VolumeProjection", "clusterTrustBundle podCertificate", Honoured),
    ("ClusterTrustBundleProjection", "labelSelector name optional path signerName user", Honoured),
    ("LabelSelector", "matchExpressions matchLabels", Honoured),
    ("LabelSelectorRequirement", "key operator values", Honoured),
    ("PodCertificateProjection", "certificateChainPath credentialBundlePath keyPath keyType maxExpirationSeconds signerName user \
        userAnnotations", Honoured),
    ("Volume", "cephfs gitRepo glusterfs iscsi nfs", Honoured),
    ("Volume", "awsElasticBlockStore azureDisk azureFile cinder gcePersistentDisk portworxVolume vsphereVolume",
        Elsewhere("passed to the cloud's CSI driver, as in Kubernetes")),
    removed(0), removed(1), removed(2), removed(3), removed(4), removed(5), removed(6), removed(7),
    ("CephFSVolumeSource", "monitors path readOnly secretFile secretRef user", Honoured),
    ("GitRepoVolumeSource", "directory repository revision", Honoured),
    ("GlusterfsVolumeSource", "endpoints path readOnly", Honoured),
    ("ISCSIVolumeSource", "chapAuthSession fsType initiatorName iqn iscsiInterface lun portals readOnly secretRef targetPortal",
        Honoured),
    ("ISCSIVolumeSource", "chapAuthDiscovery", Elsewhere("not needed: the node logs in to the target without discovery")),
    ("NFSVolumeSource", "path readOnly server", Honoured),
    ("ConfigMapProjection", "items name optional", Honoured),
    ("DownwardAPIProjection", "items", Honoured),
    ("SecretProjection", "items name optional", Honoured),
    ("ServiceAccountTokenProjection", "audience expirationSeconds path user", Honoured),
];

/// The entry of a volume type that is no longer supported.
const fn removed(index: usize) -> Entry {
    let (field, advice) = client::csi_translation::REMOVED[index];
    ("Volume", field, Refused(advice))
}

const SELINUX: Support =
    Elsewhere("no effect where SELinux is off, as in Kubernetes; an enforcing node takes only the type `spc_t`");

/// `None` for a field that the table lacks.
pub(super) fn support(of: &str, field: &str) -> Option<Support> {
    let has_it = |(name, fields, _): &&Entry| *name == of && fields.split(' ').any(|name| name == field);
    TABLE.iter().find(has_it).map(|(_, _, support)| *support)
}
