use crate::groups::core::v1::pod::KIND;
use crate::groups::kinds::testing::{defaulted, errors};

/// A small pod with something more in its specification.
fn pod(part: &str) -> String {
    format!("spec: {{containers: [{{name: c, image: 'web:1'}}], {part}}}")
}

/// What is wrong with a container in a pod that has a volume `data`.
fn container_errors(container: &str) -> Vec<String> {
    errors(
        &KIND,
        &format!("spec: {{volumes: [{{name: data}}], containers: [{{name: c, image: 'web:1', {container}}}]}}"),
    )
}

#[test]
fn sources_of_volumes_have_their_defaults() {
    for (source, path, want) in [
        ("iscsi: {}", "iscsi.iscsiInterface", "default"),
        ("rbd: {}", "rbd.pool", "rbd"),
        ("rbd: {}", "rbd.user", "admin"),
        ("rbd: {}", "rbd.keyring", "/etc/ceph/keyring"),
        ("azureDisk: {}", "azureDisk.cachingMode", "ReadWrite"),
        ("azureDisk: {}", "azureDisk.kind", "Shared"),
        ("azureDisk: {}", "azureDisk.fsType", "ext4"),
        ("ephemeral: {volumeClaimTemplate: {spec: {}}}", "ephemeral.volumeClaimTemplate.spec.volumeMode", "Filesystem"),
    ] {
        let pod = defaulted(&KIND, &pod(&format!("volumes: [{{name: v, {source}}}]")));
        assert_eq!(pod.str_at(&format!("spec.volumes.0.{path}")), want, "{path}");
    }
}

#[test]
fn what_a_container_gets_of_its_node_is_checked() {
    for (container, want) in [
        (
            "ports: [{containerPort: 1, hostPort: 9}, {containerPort: 2, hostPort: 9}]",
            "ports[1].hostPort: Duplicate value: \"TCP//9\"",
        ),
        (
            "volumeMounts: [{name: data, mountPath: /x, mountPropagation: Bidirectional}]",
            "volumeMounts.mountPropagation: Forbidden: Bidirectional mount propagation is available only to privileged containers",
        ),
        (
            "volumeMounts: [{name: data, mountPath: /x, recursiveReadOnly: Enabled}]",
            "volumeMounts.recursiveReadOnly: Forbidden: may only be specified when readOnly is true",
        ),
        ("volumeDevices: [{name: disk, devicePath: /dev/x}]", "volumeDevices[0].name: Not found: \"disk\""),
        (
            "volumeDevices: [{name: data, devicePath: /dev/x}]",
            "volumeDevices[0].name: Invalid value: \"data\": can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode",
        ),
        (
            "resources: {limits: {cpu: 1, hugepages-2Mi: 3Mi}, requests: {hugepages-2Mi: 2Mi}}",
            "resources.limits[hugepages-2Mi]: Invalid value: \"3Mi\": 3Mi is not positive integer multiple of hugepages-2Mi",
        ),
        ("resources: {limits: {hugepages-2Mi: 2Mi}}", "resources: Forbidden: HugePages require cpu or memory"),
        (
            "resources: {requests: {cpu: 1, hugepages-2Mi: 2Mi}}",
            "resources.limits: Required value: Limit must be set for non overcommitable resources",
        ),
        (
            "resources: {claims: [{name: gpu}]}",
            "resources.claims[0]: Not found: \"gpu\": must be one of the names in pod.spec.resourceClaims which is empty",
        ),
        (
            "securityContext: {runAsUser: -1}",
            "securityContext.runAsUser: Invalid value: -1: must be between 0 and 2147483647, inclusive",
        ),
        (
            "securityContext: {procMount: Unmasked}",
            "securityContext.procMount: Invalid value: \"Unmasked\": `hostUsers` must be false to use `Unmasked`",
        ),
        (
            "securityContext: {seccompProfile: {type: Strict}}",
            "securityContext.seccompProfile.type: Unsupported value: \"Strict\": supported values: \"Localhost\", \"RuntimeDefault\", \"Unconfined\"",
        ),
        (
            "securityContext: {seccompProfile: {type: Localhost}}",
            "securityContext.seccompProfile.localhostProfile: Required value: must be set when seccomp type is Localhost",
        ),
        (
            "securityContext: {appArmorProfile: {type: RuntimeDefault, localhostProfile: mine}}",
            "securityContext.appArmorProfile.localhostProfile: Invalid value: \"mine\": can only be set when AppArmor type is Localhost",
        ),
    ] {
        assert_eq!(container_errors(container)[0], format!("spec.containers[0].{want}"), "{container}");
    }
}

#[test]
fn when_a_container_begins_and_ends_is_checked() {
    for (container, want) in [
        (
            "resizePolicy: [{resourceName: gpu, restartPolicy: NotRequired}]",
            "resizePolicy: Unsupported value: \"gpu\": supported values: \"cpu\", \"memory\"",
        ),
        (
            "restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [1]}}]",
            "restartPolicy: Required value: must specify restartPolicy when restart rules are used",
        ),
        (
            "restartPolicy: Never, restartPolicyRules: [{action: Stop, exitCodes: {operator: In, values: [1]}}]",
            "restartPolicyRules[0].action: Unsupported value: \"Stop\": supported values: \"Restart\", \"RestartAllContainers\"",
        ),
        (
            "lifecycle: {preStop: {sleep: {seconds: 31}}}",
            "lifecycle.preStop.sleep: Invalid value: 31: must be non-negative and less than terminationGracePeriodSeconds (30)",
        ),
        (
            "livenessProbe: {httpGet: {port: 1, httpHeaders: [{name: a b}]}}",
            "livenessProbe.httpGet.httpHeaders: Invalid value: \"a b\": a valid HTTP header must consist of alphanumeric characters or '-' (e.g. 'X-Header-Name', regex used for validation is '[-A-Za-z0-9]+')",
        ),
        (
            "lifecycle: {stopSignal: SIGUSR1}",
            "lifecycle.stopSignal: Forbidden: may not be set for containers with empty `spec.os.name`",
        ),
    ] {
        assert_eq!(container_errors(container), [format!("spec.containers[0].{want}")], "{container}");
    }
}

#[test]
fn what_a_pod_says_for_all_its_containers_is_checked() {
    for (part, want) in [
        ("os: {name: plan9}", "spec.os: Unsupported value: \"plan9\": supported values: \"linux\", \"windows\""),
        ("os: {name: windows}, hostPID: true", "spec.hostPID: Forbidden: cannot be set for a windows pod"),
        (
            "hostPID: true, shareProcessNamespace: true",
            "spec.shareProcessNamespace: Invalid value: true: ShareProcessNamespace and HostPID cannot both be enabled",
        ),
        ("hostNetwork: true, hostUsers: false", "spec.hostNetwork: Forbidden: when `hostUsers` is false"),
        (
            "securityContext: {fsGroupChangePolicy: Never}",
            "spec.securityContext.fsGroupChangePolicy: Unsupported value: \"Never\": supported values: \"Always\", \"OnRootMismatch\"",
        ),
        (
            "securityContext: {seccompProfile: {type: Localhost, localhostProfile: ../x}}",
            "spec.securityContext.seccompProfile.localhostProfile: Invalid value: \"../x\": must not contain '..'",
        ),
        (
            "securityContext: {sysctls: [{name: Net, value: '1'}]}",
            "spec.securityContext.sysctls[0].name: Invalid value: \"Net\": must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$",
        ),
        (
            "hostNetwork: true, securityContext: {sysctls: [{name: net/core/somaxconn, value: '1'}]}",
            "spec.securityContext.sysctls[0].name: Invalid value: \"net/core/somaxconn\": may not be specified when 'hostNetwork' is true",
        ),
        (
            "preemptionPolicy: Always",
            "spec.preemptionPolicy: Unsupported value: \"Always\": supported values: \"PreemptLowerPriority\", \"Never\"",
        ),
        ("dnsPolicy: None", "spec.dnsConfig: Required value: must provide `dnsConfig` when `dnsPolicy` is None"),
        (
            "dnsConfig: {searches: [_tcp.a, ., a.b., A]}",
            "spec.dnsConfig.searches[3]: Invalid value: \"A\": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*')",
        ),
        (
            "readinessGates: [{conditionType: a/}]",
            "spec.readinessGates[0].conditionType: Invalid value: \"a/\": name part must be non-empty",
        ),
        (
            "resourceClaims: [{name: gpu}]",
            "spec.resourceClaims[0]: Invalid value: {\"Name\":\"gpu\",\"ResourceClaimName\":null,\"ResourceClaimTemplateName\":null}: must specify one of: `resourceClaimName`, `resourceClaimTemplateName`",
        ),
    ] {
        assert_eq!(errors(&KIND, &pod(part)).first().map(String::as_str), Some(want), "{part}");
    }
}

#[test]
fn volumes_and_spreading_are_checked() {
    for (part, want) in [
        (
            "volumes: [{name: a, hostPath: {path: /x, type: Pipe}}]",
            "spec.volumes[0].hostPath.type: Unsupported value: \"Pipe\": supported values: \"\", \"BlockDevice\", \"CharDevice\", \"Directory\", \"DirectoryOrCreate\", \"File\", \"FileOrCreate\", \"Socket\"",
        ),
        ("volumes: [{name: a, ephemeral: {}}]", "spec.volumes[0].ephemeral.volumeClaimTemplate: Required value"),
        ("volumes: [{name: a, gitRepo: {}}]", "spec.volumes[0].gitRepo.repository: Required value"),
        ("volumes: [{name: a, image: {}}]", "spec.volumes[0].image.reference: Required value"),
        ("volumes: [{name: a, iscsi: {targetPortal: p}}]", "spec.volumes[0].iscsi.iqn: Required value"),
        (
            "volumes: [{name: a, iscsi: {targetPortal: p, iqn: x}}]",
            "spec.volumes[0].iscsi.iqn: Invalid value: \"x\": must be valid format starting with iqn, eui, or naa",
        ),
        (
            "topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, minDomains: 2}]",
            "spec.topologySpreadConstraints[0].minDomains: Invalid value: 2: can only use minDomains if whenUnsatisfiable=DoNotSchedule, not ScheduleAnyway",
        ),
        (
            "topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, nodeAffinityPolicy: Maybe}]",
            "spec.topologySpreadConstraints[0].nodeAffinityPolicy: Unsupported value: \"Maybe\": supported values: \"Honor\", \"Ignore\"",
        ),
        (
            "topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, matchLabelKeys: [app]}]",
            "spec.topologySpreadConstraints[0].matchLabelKeys: Forbidden: must not be specified when labelSelector is not set",
        ),
    ] {
        assert_eq!(errors(&KIND, &pod(part)), [want], "{part}");
    }
}

#[test]
fn what_variables_show_is_checked() {
    for (source, want) in [
        (
            "fieldRef: {fieldPath: status.phase}",
            "fieldRef.fieldPath: Unsupported value: \"status.phase\": supported values: \"metadata.name\", \"metadata.namespace\", \"metadata.uid\", \"spec.nodeName\", \"spec.serviceAccountName\", \"status.hostIP\", \"status.hostIPs\", \"status.podIP\", \"status.podIPs\"",
        ),
        (
            "fieldRef: {fieldPath: spec.name}",
            "fieldRef.fieldPath: Invalid value: \"spec.name\": error converting fieldPath: field label not supported: spec.name",
        ),
        (
            "fieldRef: {fieldPath: \"metadata.uid['a']\"}",
            "fieldRef.fieldPath: Invalid value: \"metadata.uid['a']\": error converting fieldPath: field label does not support subscript: metadata.uid['a']",
        ),
        (
            "fieldRef: {fieldPath: \"metadata.labels['a/']\"}",
            "fieldRef: Invalid value: \"a/\": name part must be non-empty",
        ),
        (
            "resourceFieldRef: {resource: limits.gpu}",
            "resourceFieldRef.resource: Unsupported value: \"limits.gpu\": supported values: \"limits.cpu\", \"limits.ephemeral-storage\", \"limits.memory\", \"requests.cpu\", \"requests.ephemeral-storage\", \"requests.memory\"",
        ),
        (
            "resourceFieldRef: {resource: limits.cpu, divisor: 2}",
            "resourceFieldRef.divisor: Invalid value: \"limits.cpu\": only divisor's values 1m and 1 are supported with the cpu resource",
        ),
        ("resourceFieldRef: {resource: requests.hugepages-2Mi, divisor: 1Mi}", ""),
    ] {
        let found = container_errors(&format!("env: [{{name: A, valueFrom: {{{source}}}}}]"));
        let want = format!("spec.containers[0].env[0].valueFrom.{want}");
        assert!(found.first().map_or(want.ends_with('.'), |found| *found == want), "{source}: {found:?}");
    }
}

#[test]
fn volumes_of_files_are_checked() {
    for (source, want) in [
        ("nfs: {server: s, path: x}", "nfs.path: Invalid value: \"x\": must be an absolute path"),
        ("csi: {driver: d, nodePublishSecretRef: {}}", "csi.nodePublishSecretRef.name: Required value"),
        (
            "secret: {secretName: s, items: [{key: a, path: ..a}]}",
            "secret.items[0].path: Invalid value: \"..a\": must not start with '..'",
        ),
        (
            "downwardAPI: {items: [{path: a}]}",
            "downwardAPI: Required value: one of fieldRef and resourceFieldRef is required",
        ),
        (
            "downwardAPI: {items: [{path: a, resourceFieldRef: {resource: limits.cpu}}]}",
            "downwardAPI.resourceFieldRef.containerName: Required value",
        ),
        (
            "projected: {sources: [{secret: {name: a}, configMap: {name: b}}]}",
            "projected.sources[0]: Forbidden: may not specify more than 1 volume type per source",
        ),
        ("projected: {sources: [{serviceAccountToken: {}}]}", "projected.path: Required value"),
        (
            "projected: {sources: [{clusterTrustBundle: {path: a}}]}",
            "projected.sources[0].clusterTrustBundle: Required value: either name or signerName must be specified",
        ),
        ("emptyDir: {medium: Tape}", ""),
    ] {
        let found = errors(&KIND, &pod(&format!("volumes: [{{name: v, {source}}}]")));
        let want = if want.is_empty() { vec![] } else { vec![format!("spec.volumes[0].{want}")] };
        assert_eq!(found, want, "{source}");
    }
    let mounted = "{volumes: [{name: v, secret: {}}], containers: [{name: c, image: x, volumeMounts: [{name: v, mountPath: /v}]}]}";
    let found = errors(&KIND, &format!("spec: {mounted}"));
    assert_eq!(found[1..], ["spec.containers[0].volumeMounts[0].name: Not found: \"v\""]);
}

#[test]
fn nodes_and_neighbours_of_a_pod_are_checked() {
    const LONG: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    for (affinity, want) in [
        (
            format!(
                "nodeAffinity: {{{required}: {{nodeSelectorTerms: [{{matchExpressions: [{{key: a, operator: In, values: [{LONG}]}}]}}]}}}}"
            ),
            format!(
                "nodeAffinity.{required}.nodeSelectorTerms[0].matchExpressions[0].values[0]: Invalid value: \"{LONG}\": must be no more than 63 bytes"
            ),
        ),
        (
            format!(
                "nodeAffinity: {{{required}: {{nodeSelectorTerms: [{{matchFields: [{{key: metadata.name, operator: In, values: [a, b]}}]}}]}}}}"
            ),
            format!(
                "nodeAffinity.{required}.nodeSelectorTerms[0].matchFields[0].values: Required value: must be only one value when `operator` is 'In' or 'NotIn' for node field selector"
            ),
        ),
        (
            format!("podAffinity: {{{required}: [{{topologyKey: zone, labelSelector: {{}}, namespaces: [{LONG}]}}]}}"),
            format!(
                "podAffinity.{required}[0].namespace: Invalid value: \"{LONG}\": must be no more than 63 bytes"
            ),
        ),
        (
            "podAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1}]}".to_owned(),
            "podAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].podAffinityTerm.topologyKey: Required value: can not be empty".to_owned(),
        ),
    ] {
        let found = errors(&KIND, &pod(&format!("affinity: {{{affinity}}}")));
        assert_eq!(found.first(), Some(&format!("spec.affinity.{want}")), "{affinity}");
    }
}

#[test]
fn only_main_containers_have_ports_of_the_host_as_they_are() {
    let ports = "ports: [{containerPort: 1, hostPort: 2}]";
    let found = errors(
        &KIND,
        &format!(
            "spec: {{hostNetwork: true, containers: [{{name: c, image: x, {ports}}}], initContainers: [{{name: i, image: x, restartPolicy: Never, {ports}}}]}}"
        ),
    );
    assert_eq!(
        found,
        [
            "spec.containers[0].ports[0].hostPort: Invalid value: 2: must match `containerPort` when `hostNetwork` is true"
        ]
    );
}

#[test]
fn rare_parts_of_a_pod_are_accepted_where_they_are_right() {
    let text = "
metadata: {labels: {app: web}}
spec:
  os: {name: linux}
  hostUsers: false
  shareProcessNamespace: true
  preemptionPolicy: Never
  overhead: {cpu: 10m}
  readinessGates: [{conditionType: example.com/ready}]
  schedulingGates: [{name: example.com/quota}]
  resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]
  securityContext:
    runAsUser: 0
    fsGroup: 1000
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
    sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: '0'}]
  topologySpreadConstraints:
  - maxSkew: 1
    minDomains: 2
    topologyKey: zone
    whenUnsatisfiable: DoNotSchedule
    nodeTaintsPolicy: Honor
    labelSelector: {matchLabels: {app: web}}
    matchLabelKeys: [pod-template-hash]
  volumes:
  - {name: host, hostPath: {path: /x, type: DirectoryOrCreate}}
  - {name: claimed, persistentVolumeClaim: {claimName: disk}}
  - {name: art, image: {reference: 'art:1'}}
  - name: own
    ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}
  containers:
  - name: c
    image: web
    restartPolicy: Never
    restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
    resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]
    lifecycle: {stopSignal: SIGUSR1}
    ports: [{containerPort: 53, hostPort: 53, protocol: UDP}, {containerPort: 53, hostPort: 53}]
    resources: {limits: {memory: 1Gi, hugepages-2Mi: 2Mi, example.com/gpu: 1}, claims: [{name: gpu}]}
    securityContext: {procMount: Unmasked, appArmorProfile: {type: Localhost, localhostProfile: mine}}
    volumeMounts:
    - {name: host, mountPath: /host, mountPropagation: HostToContainer}
    - {name: own, mountPath: /own, readOnly: true, recursiveReadOnly: IfPossible}
  - name: d
    image: web
    securityContext: {privileged: true}
    volumeMounts: [{name: host, mountPath: /host, mountPropagation: Bidirectional}]
";
    assert_eq!(errors(&KIND, text), [""; 0]);
    let device = "volumes: [{name: disk, persistentVolumeClaim: {claimName: disk}}]";
    let text = format!(
        "spec: {{{device}, containers: [{{name: c, image: x, volumeDevices: [{{name: disk, devicePath: /dev/x}}]}}]}}"
    );
    assert_eq!(errors(&KIND, &text), [""; 0]);
}

#[test]
fn a_projected_pod_certificate_is_checked() {
    let good = "signerName: a.b/c, keyType: ED25519, keyPath: key";
    let told = |fields: &str| {
        errors(
            &KIND,
            &pod(&format!("volumes: [{{name: v, projected: {{sources: [{{podCertificate: {{{fields}}}}}]}}}}]")),
        )
    };
    assert_eq!(told(&format!("{good}, maxExpirationSeconds: 3600, userAnnotations: {{spiffe/path: x}}")), [""; 0]);
    for (fields, want) in [
        (format!("{good}, maxExpirationSeconds: 3599"), "if provided, maxExpirationSeconds must be >= 3600"),
        (format!("{good}, maxExpirationSeconds: 7862401"), "if provided, maxExpirationSeconds must be <= 7862400"),
        (format!("{good}, certificateChainPath: key"), "conflicting duplicate paths"),
        (format!("{good}, credentialBundlePath: ../up"), "must not contain '..'"),
        (format!("{good}, userAnnotations: {{plain: x}}"), "must be a domain-prefixed key"),
        (good.replace("ED25519", "DSA"), "keyType: Unsupported value"),
        (good.replace("a.b/c", "''"), "signerName: Required value"),
        (good.replace(", keyPath: key", ""), "specify at least one of"),
    ] {
        let told = told(&fields);
        assert!(told.len() == 1 && told[0].contains(want), "{fields}: {told:?}");
    }
}
