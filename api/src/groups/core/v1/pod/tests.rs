use super::KIND;
use crate::groups::kinds::testing::{created, defaulted, errors, row, update_errors, written};

const SMALL: &str = "spec: {containers: [{name: c, image: 'web:1'}]}";

#[test]
fn defaults_are_those_of_kubernetes() {
    let pod = defaulted(
        &KIND,
        "
spec:
  hostNetwork: true
  serviceAccount: robot
  volumes: [{name: a}, {name: b, configMap: {name: x}}, {name: p, projected: {sources: [{serviceAccountToken: {path: t}}]}}]
  containers:
  - name: c
    image: web
    ports: [{containerPort: 80}]
    resources: {limits: {cpu: '0.5', memory: 1.5Gi}, requests: {cpu: 100m}}
    env: [{name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
    livenessProbe: {httpGet: {port: 80}}
",
    );
    for (path, want) in [
        ("spec.restartPolicy", "Always"),
        ("spec.dnsPolicy", "ClusterFirst"),
        ("spec.schedulerName", "default-scheduler"),
        ("spec.serviceAccountName", "robot"),
        ("spec.containers.0.imagePullPolicy", "Always"),
        ("spec.containers.0.terminationMessagePath", "/dev/termination-log"),
        ("spec.containers.0.terminationMessagePolicy", "File"),
        ("spec.containers.0.ports.0.protocol", "TCP"),
        ("spec.containers.0.resources.limits.cpu", "500m"),
        ("spec.containers.0.resources.limits.memory", "1536Mi"),
        ("spec.containers.0.resources.requests.cpu", "100m"),
        ("spec.containers.0.resources.requests.memory", "1536Mi"),
        ("spec.containers.0.env.0.valueFrom.fieldRef.apiVersion", "v1"),
        ("spec.containers.0.livenessProbe.httpGet.path", "/"),
        ("spec.containers.0.livenessProbe.httpGet.scheme", "HTTP"),
    ] {
        assert_eq!(pod.str_at(path), want, "{path}");
    }
    for (path, want) in [
        ("spec.terminationGracePeriodSeconds", 30),
        ("spec.containers.0.ports.0.hostPort", 80),
        ("spec.containers.0.livenessProbe.periodSeconds", 10),
        ("spec.containers.0.livenessProbe.failureThreshold", 3),
        ("spec.volumes.1.configMap.defaultMode", 420),
        ("spec.volumes.2.projected.sources.0.serviceAccountToken.expirationSeconds", 3600),
    ] {
        assert_eq!(pod.body.i64_at(path), Some(want), "{path}");
    }
    assert_eq!(pod.body.bool_at("spec.enableServiceLinks"), Some(true));
    assert!(pod.at("spec.volumes.0.emptyDir").is_some() && pod.at("spec.securityContext").is_some());
}

#[test]
fn defaults_change_nothing_the_second_time() {
    let once = defaulted(&KIND, SMALL);
    let mut twice = once.clone();
    KIND.default(&mut twice);
    assert_eq!(once, twice);
}

#[test]
fn a_new_pod_is_pending_and_has_a_class() {
    for (resources, class) in [
        ("{}", "BestEffort"),
        ("{requests: {cpu: 1}}", "Burstable"),
        ("{limits: {cpu: 1, memory: 1Gi}}", "Guaranteed"),
        ("{limits: {cpu: 1, memory: 1Gi}, requests: {cpu: 500m}}", "Burstable"),
        ("{limits: {cpu: 1}}", "Burstable"),
        ("{limits: {cpu: 1, memory: 1Gi}, requests: {cpu: 0}}", "Burstable"),
    ] {
        let text = format!(
            "spec: {{containers: [{{name: c, image: 'web:1', resources: {resources}}}]}}\nstatus: {{phase: Running}}"
        );
        let pod = created(&KIND, &text);
        assert_eq!((pod.str_at("status.phase"), pod.str_at("status.qosClass")), ("Pending", class), "{resources}");
        assert_eq!(pod.generation(), 1);
    }
}

#[test]
fn mistakes_are_told_in_upstreams_words() {
    let bad = errors(
        &KIND,
        "
metadata: {name: Bad_Name, labels: {a: 'a b'}}
spec:
  restartPolicy: Foo
  containers: [{name: a}, {name: a, image: x}]
",
    );
    assert!(bad[0].starts_with("metadata.name: Invalid value: \"Bad_Name\": a lowercase RFC 1123 subdomain must"));
    assert!(bad[1].starts_with("metadata.labels: Invalid value: \"a b\": a valid label must be an empty string or"));
    assert_eq!(
        bad[2..],
        [
            "spec.containers[0].image: Required value",
            "spec.containers[1].name: Duplicate value: \"a\"",
            "spec.restartPolicy: Unsupported value: \"Foo\": supported values: \"Always\", \"OnFailure\", \"Never\"",
        ]
    );
    assert_eq!(errors(&KIND, SMALL), [""; 0]);
}

#[test]
fn every_part_of_a_container_is_checked() {
    for (container, want) in [
        ("ports: [{containerPort: 0}]", "ports[0].containerPort: Required value"),
        (
            "ports: [{containerPort: 70000}]",
            "ports[0].containerPort: Invalid value: 70000: must be between 1 and 65535, inclusive",
        ),
        ("ports: [{containerPort: 1, name: a}, {containerPort: 2, name: a}]", "ports[1].name: Duplicate value: \"a\""),
        (
            "ports: [{containerPort: 1, protocol: HTTP}]",
            "ports[0].protocol: Unsupported value: \"HTTP\": supported values: \"SCTP\", \"TCP\", \"UDP\"",
        ),
        ("env: [{value: x}]", "env[0].name: Required value"),
        (
            "env: [{name: A, valueFrom: {}}]",
            "env[0].valueFrom: Invalid value: \"\": must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
        ),
        (
            "env: [{name: A, value: x, valueFrom: {secretKeyRef: {name: s, key: k}}}]",
            "env[0].valueFrom: Invalid value: \"\": may not be specified when `value` is not empty",
        ),
        ("env: [{name: A, valueFrom: {secretKeyRef: {name: s}}}]", "env[0].valueFrom.secretKeyRef.key: Required value"),
        (
            "env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: p, key: K}}}]",
            "env[0].valueFrom.fileKeyRef.volumeName: Not found: \"v\"",
        ),
        ("volumeMounts: [{name: v, mountPath: /x}]", "volumeMounts[0].name: Not found: \"v\""),
        (
            "volumeMounts: [{name: data, mountPath: /x, subPath: ../y}]",
            "volumeMounts.subPath: Invalid value: \"../y\": must not contain '..'",
        ),
        (
            "resources: {requests: {cpu: 2}, limits: {cpu: 1}}",
            "resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1",
        ),
        (
            "resources: {requests: {cpu: -1}}",
            "resources.requests[cpu]: Invalid value: \"-1\": must be greater than or equal to 0",
        ),
        (
            "resources: {requests: {gpu: 1}}",
            "resources.requests[gpu]: Invalid value: \"gpu\": must be a standard resource for containers",
        ),
        (
            "imagePullPolicy: Later",
            "imagePullPolicy: Unsupported value: \"Later\": supported values: \"Always\", \"IfNotPresent\", \"Never\"",
        ),
        ("livenessProbe: {periodSeconds: 1}", "livenessProbe: Required value: must specify a handler type"),
        (
            "livenessProbe: {exec: {command: [a]}, tcpSocket: {port: 1}}",
            "livenessProbe.tcpSocket: Forbidden: may not specify more than 1 handler type",
        ),
        (
            "livenessProbe: {exec: {command: [a]}, successThreshold: 2}",
            "livenessProbe.successThreshold: Invalid value: 2: must be 1",
        ),
        (
            "securityContext: {privileged: true, allowPrivilegeEscalation: false}",
            "securityContext: Invalid value: {\"Capabilities\":null,\"Privileged\":true,\"SELinuxOptions\":null,\"WindowsOptions\":null,\"RunAsUser\":null,\"RunAsGroup\":null,\"RunAsNonRoot\":null,\"ReadOnlyRootFilesystem\":null,\"AllowPrivilegeEscalation\":false,\"ProcMount\":null,\"SeccompProfile\":null,\"AppArmorProfile\":null}: cannot set `allowPrivilegeEscalation` to false and `privileged` to true",
        ),
    ] {
        let text =
            format!("spec: {{volumes: [{{name: data}}], containers: [{{name: c, image: 'web:1', {container}}}]}}");
        assert_eq!(errors(&KIND, &text), [format!("spec.containers[0].{want}")], "{container}");
    }
}

#[test]
fn everything_else_in_a_pod_is_checked() {
    for (part, want) in [
        ("volumes: [{name: a}, {name: a}]", "spec.volumes[1].name: Duplicate value: \"a\""),
        (
            "volumes: [{name: a, emptyDir: {}, secret: {secretName: s}}]",
            "spec.volumes[0].secret: Forbidden: may not specify more than 1 volume type",
        ),
        ("volumes: [{name: a, secret: {}}]", "spec.volumes[0].secret.secretName: Required value"),
        (
            "volumes: [{name: a, configMap: {name: x, defaultMode: 1000}}]",
            "spec.volumes[0].configMap.defaultMode: Invalid value: 1000: must be a number between 0 and 0777 (octal), both inclusive",
        ),
        (
            "tolerations: [{operator: Exists, effect: NoSchedule, tolerationSeconds: 3}]",
            "spec.tolerations[0].effect: Invalid value: \"NoSchedule\": effect must be 'NoExecute' when `tolerationSeconds` is set",
        ),
        (
            "dnsPolicy: None, dnsConfig: {searches: [a]}",
            "spec.dnsConfig.nameservers: Required value: must provide at least one DNS nameserver when `dnsPolicy` is None",
        ),
        (
            "activeDeadlineSeconds: 0",
            "spec.activeDeadlineSeconds: Invalid value: 0: must be between 1 and 2147483647, inclusive",
        ),
        (
            "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: []}}}",
            "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms: Required value: must have at least one node selector term",
        ),
        (
            "topologySpreadConstraints: [{maxSkew: 0, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]",
            "spec.topologySpreadConstraints[0].maxSkew: Invalid value: 0: must be greater than zero",
        ),
        (
            "initContainers: [{name: i, image: x, readinessProbe: {exec: {command: [a]}}}]",
            "spec.initContainers[0].readinessProbe: Forbidden: may not be set for init containers without restartPolicy=Always",
        ),
    ] {
        assert_eq!(errors(&KIND, &pod(part)), [want], "{part}");
    }
}

/// A small pod with something more in its specification.
fn pod(part: &str) -> String {
    format!("spec: {{containers: [{{name: c, image: 'web:1'}}], {part}}}")
}

#[test]
fn a_pod_begins_without_what_comes_later() {
    for (text, want) in [
        (
            pod("ephemeralContainers: [{name: e, image: x}]"),
            "spec.ephemeralContainers: Forbidden: cannot be set on create",
        ),
        (
            pod("nodeName: n1, schedulingGates: [{name: quota}]"),
            "spec.nodeName: Forbidden: cannot be set until all schedulingGates have been cleared",
        ),
        (
            format!("metadata: {{annotations: {{kubernetes.io/config.mirror: abc}}}}\n{SMALL}"),
            "metadata.annotations[kubernetes.io/config.mirror]: Invalid value: \"abc\": must set spec.nodeName if mirror pod annotation is set",
        ),
    ] {
        assert_eq!(errors(&KIND, &text), [want], "{text}");
    }
}

#[test]
fn keys_of_labels_are_written_into_their_selectors() {
    let pod = created(
        &KIND,
        "
metadata: {labels: {app: web, pod-template-hash: abc}}
spec:
  containers: [{name: c, image: x}]
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
      - {weight: 1, podAffinityTerm: {topologyKey: zone, labelSelector: {}, mismatchLabelKeys: [app, absent]}}
  topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {}, matchLabelKeys: [pod-template-hash]}
",
    );
    let term = "spec.affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution.0.podAffinityTerm";
    for (holder, want) in
        [("spec.topologySpreadConstraints.0", ("pod-template-hash", "In", "abc")), (term, ("app", "NotIn", "web"))]
    {
        let expressions = pod.body.items_at(&format!("{holder}.labelSelector.matchExpressions"));
        let told: Vec<_> =
            expressions.iter().map(|it| (it.str_at("key"), it.str_at("operator"), it.str_at("values.0"))).collect();
        assert_eq!(told, [want]);
    }
    assert!(KIND.validate(&pod).is_empty());
}

#[test]
fn little_of_a_pod_may_change() {
    assert_eq!(
        update_errors(&KIND, SMALL, "spec: {containers: [{name: c, image: 'web:2', imagePullPolicy: IfNotPresent}]}"),
        [""; 0]
    );
    let added = pod("tolerations: [{key: a, operator: Exists}]");
    assert_eq!(update_errors(&KIND, SMALL, &added), [""; 0]);
    assert_eq!(
        update_errors(&KIND, &added, SMALL),
        ["spec.tolerations: Forbidden: existing toleration can not be modified except its tolerationSeconds"]
    );
    assert_eq!(update_errors(&KIND, SMALL, &pod("activeDeadlineSeconds: 5")), [""; 0]);
    let moved = update_errors(&KIND, SMALL, &pod("nodeName: n1"));
    assert!(
        moved[0]
            .starts_with("spec: Forbidden: pod updates may not change fields other than `spec.containers[*].image`")
    );
    assert!(moved[0].ends_with("\nchanged: spec.nodeName"));
    let two = "spec: {containers: [{name: c, image: 'web:1'}, {name: d, image: x}]}";
    assert_eq!(
        update_errors(&KIND, SMALL, two),
        ["spec.containers: Forbidden: pod updates may not add or remove containers"]
    );
}

#[test]
fn a_pod_neither_becomes_a_mirror_pod_nor_stops_being_one() {
    let plain = pod("nodeName: n1");
    let mirror = |hash: &str| format!("metadata: {{annotations: {{kubernetes.io/config.mirror: {hash}}}}}\n{plain}");
    assert_eq!(update_errors(&KIND, &mirror("a"), &mirror("a")), [""; 0]);
    assert!(update_errors(&KIND, &plain, &mirror("a"))[0].ends_with("may not add mirror pod annotation"));
    for new in [plain.clone(), mirror("b")] {
        assert!(
            update_errors(&KIND, &mirror("a"), &new)[0].ends_with("may not remove or update mirror pod annotation")
        );
    }
}

#[test]
fn a_gated_pod_may_be_told_to_run_on_fewer_nodes() {
    let affinity = |terms: &str| {
        let required = format!("requiredDuringSchedulingIgnoredDuringExecution: {{nodeSelectorTerms: [{terms}]}}");
        format!("affinity: {{nodeAffinity: {{{required}}}}}")
    };
    let term = |keys: &[&str]| {
        let expressions: Vec<_> = keys.iter().map(|key| format!("{{key: {key}, operator: Exists}}")).collect();
        format!("{{matchExpressions: [{}]}}", expressions.join(", "))
    };
    let terms = "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";
    let selector = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
    for (old, new, want) in [
        (String::new(), "nodeSelector: {zone: a}".to_owned(), String::new()),
        (String::new(), affinity(&term(&["disk"])), String::new()),
        ("nodeSelector: {zone: a}".to_owned(), "nodeSelector: {zone: a, disk: ssd}".to_owned(), String::new()),
        (
            "nodeSelector: {zone: a}".to_owned(),
            "nodeSelector: {zone: b}".to_owned(),
            format!("spec.nodeSelector: Invalid value: {{\"zone\":\"b\"}}: {selector}"),
        ),
        (affinity(&term(&["disk"])), affinity(&term(&["disk", "gpu"])), String::new()),
        (
            affinity(&term(&["disk"])),
            affinity(&term(&["gpu"])),
            format!(
                "{terms}[0]: Invalid value: {{\"matchExpressions\":[{{\"key\":\"gpu\",\"operator\":\"Exists\"}}]}}: only additions are allowed (no mutations or deletions)"
            ),
        ),
    ] {
        let gated = |part: &str| pod(&format!("schedulingGates: [{{name: quota}}], {part}"));
        assert_eq!(update_errors(&KIND, &gated(&old), &gated(&new)).join("\n"), want, "{old} {new}");
    }
    let free = update_errors(&KIND, SMALL, &pod("nodeSelector: {zone: a}"));
    assert!(free[0].ends_with("\nchanged: spec.nodeSelector"));
}

#[test]
fn the_generation_follows_the_specification_alone() {
    let old = created(&KIND, SMALL);
    let mut labelled = old.clone();
    labelled.set("metadata.labels", apimachinery::Map::from_iter([("a", "b")]));
    KIND.prepare_for_update(&mut labelled, &old);
    assert_eq!(labelled.generation(), 1);
    let mut changed = old.clone();
    changed.set("spec.containers.0.image", "web:2");
    changed.set("status.phase", "Running");
    KIND.prepare_for_update(&mut changed, &old);
    assert_eq!((changed.generation(), changed.str_at("status.phase")), (2, "Pending"));
    let mut status = old.clone();
    status.set("spec.nodeName", "elsewhere");
    status.set("status.podIP", "10.0.0.1");
    KIND.prepare_for_status_update(&mut status, &old);
    assert_eq!((status.str_at("spec.nodeName"), status.str_at("status.podIPs.0.ip")), ("", "10.0.0.1"));
}

#[test]
fn a_pod_with_a_claim_waits_for_its_node_unless_it_is_deleted_by_force() {
    let claim = "{name: v, persistentVolumeClaim: {claimName: data}}";
    for (volume, requested, want) in [(claim, None, 1), (claim, Some(0), 0), ("{name: v, emptyDir: {}}", None, 0)] {
        let spec = "nodeName: n1, containers: [{name: c, image: x}], terminationGracePeriodSeconds: 0";
        let pod = written(&KIND, &format!("spec: {{{spec}, volumes: [{volume}]}}"));
        assert_eq!(KIND.grace_seconds(&pod, requested), want, "{volume} {requested:?}");
    }
}

#[test]
fn only_a_running_pod_gets_time_to_end() {
    let pod = |node: &str, phase: &str| {
        let text = format!(
            "spec: {{nodeName: '{node}', containers: [{{name: c, image: x}}], terminationGracePeriodSeconds: 30}}\nstatus: {{phase: {phase}}}"
        );
        written(&KIND, &text)
    };
    for (node, phase, requested, want) in [
        ("n1", "Running", None, 30),
        ("n1", "Running", Some(5), 5),
        ("n1", "Running", Some(0), 0),
        ("n1", "Running", Some(-1), 1),
        ("", "Pending", None, 0),
        ("n1", "Succeeded", None, 0),
    ] {
        assert_eq!(KIND.grace_seconds(&pod(node, phase), requested), want, "{node} {phase} {requested:?}");
    }
}

#[test]
fn rows_say_what_matters_most() {
    let base = "metadata: {name: web, creationTimestamp: '2026-11-23T11:55:00Z'}\n";
    let running = "{name: c, ready: true, restartCount: 0, state: {running: {}}}";
    for (spec, status, want) in [
        (
            "containers: [{name: c}]",
            "phase: Pending",
            "web | 0/1 | Pending | 0 | 5m | <none> | <none> | <none> | <none>",
        ),
        (
            "nodeName: n1, containers: [{name: c}, {name: d}]",
            &format!(
                "phase: Running, podIPs: [{{ip: 10.0.0.1}}], containerStatuses: [{running}, {{name: d, restartCount: 3, state: {{waiting: {{reason: CrashLoopBackOff}}}}, lastState: {{terminated: {{finishedAt: '2026-11-23T11:59:55Z'}}}}}}]"
            ),
            "web | 1/2 | CrashLoopBackOff | 3 (5s ago) | 5m | 10.0.0.1 | n1 | <none> | <none>",
        ),
        (
            "initContainers: [{name: i}, {name: j}], containers: [{name: c}]",
            "phase: Pending, initContainerStatuses: [{name: i, restartCount: 0, state: {terminated: {exitCode: 0}}}, {name: j, restartCount: 2, state: {waiting: {reason: PodInitializing}}}]",
            "web | 0/1 | Init:1/2 | 2 | 5m | <none> | <none> | <none> | <none>",
        ),
        (
            "initContainers: [{name: i}], containers: [{name: c}]",
            "phase: Pending, initContainerStatuses: [{name: i, restartCount: 0, state: {terminated: {exitCode: 7}}}]",
            "web | 0/1 | Init:ExitCode:7 | 0 | 5m | <none> | <none> | <none> | <none>",
        ),
        (
            "initContainers: [{name: s, restartPolicy: Always}], containers: [{name: c}]",
            &format!(
                "phase: Running, initContainerStatuses: [{{name: s, ready: true, started: true, restartCount: 0, state: {{running: {{}}}}}}], containerStatuses: [{running}]"
            ),
            "web | 2/2 | Running | 0 | 5m | <none> | <none> | <none> | <none>",
        ),
        (
            "containers: [{name: c}], readinessGates: [{conditionType: a}, {conditionType: b}]",
            "phase: Failed, reason: Evicted, conditions: [{type: a, status: 'True'}]",
            "web | 0/1 | Evicted | 0 | 5m | <none> | <none> | <none> | 1/2",
        ),
        (
            "containers: [{name: c}]",
            "phase: Pending, conditions: [{type: PodScheduled, status: 'False', reason: SchedulingGated}]",
            "web | 0/1 | SchedulingGated | 0 | 5m | <none> | <none> | <none> | <none>",
        ),
        (
            "containers: [{name: c}]",
            "phase: Failed, containerStatuses: [{name: c, restartCount: 0, state: {terminated: {exitCode: 137, signal: 9}}}]",
            "web | 0/1 | Signal:9 | 0 | 5m | <none> | <none> | <none> | <none>",
        ),
        (
            "containers: [{name: c}, {name: d}]",
            "phase: Failed, containerStatuses: [{name: c, state: {terminated: {reason: Completed}}}, {name: d, state: {terminated: {exitCode: 1, reason: Error}}}]",
            "web | 0/2 | Error | 0 | 5m | <none> | <none> | <none> | <none>",
        ),
    ] {
        assert_eq!(row(&KIND, &format!("{base}spec: {{{spec}}}\nstatus: {{{status}}}")), want);
    }
    let deleting = "metadata: {name: web, deletionTimestamp: '2026-11-23T11:55:00Z'}\nspec: {containers: [{name: c}]}\nstatus: {phase: Running}";
    assert!(row(&KIND, deleting).starts_with("web | 0/1 | Terminating | 0 | <unknown>"));
}

#[test]
fn finished_pods_are_marked_in_the_table() {
    let pod = written(&KIND, "spec: {containers: [{name: c}]}\nstatus: {phase: Succeeded}");
    let row = KIND.table_row(&pod, crate::groups::kinds::testing::now());
    assert_eq!(row.conditions[0].reason, "Succeeded");
}

#[test]
fn a_host_name_override_is_a_short_subdomain_and_the_only_source_of_the_name() {
    let long = format!("hostnameOverride: {}.{}", "a".repeat(32), "b".repeat(32));
    for (fields, want) in [
        ("hostnameOverride: a.example, hostname: b, subdomain: c", None),
        ("hostnameOverride: Not-RFC1123", Some("Invalid value: \"Not-RFC1123\": a lowercase RFC 1123 subdomain")),
        ("hostnameOverride: ''", Some("Invalid value")),
        (long.as_str(), Some("Too long")),
        ("hostnameOverride: a, setHostnameAsFQDN: true", Some("Forbidden: may not be specified when setHostname")),
        ("hostnameOverride: a, hostNetwork: true", Some("Forbidden: may not be specified when hostNetwork")),
    ] {
        let pod = format!("spec: {{{fields}, containers: [{{name: c, image: i}}]}}");
        let found = errors(&KIND, &pod);
        assert_eq!(found.len(), usize::from(want.is_some()), "{found:?}");
        assert!(want.is_none_or(|want| found[0].starts_with(&format!("spec.hostnameOverride: {want}"))), "{found:?}");
    }
}

#[test]
fn only_a_pod_without_a_node_is_nominated() {
    for (node, field, value, errors) in [
        ("''", "status.nominatedNodeName", apimachinery::Node::from("n1"), 0),
        ("''", "status.nominatedNodeName", apimachinery::Node::from("No name"), 1),
        ("n2", "status.nominatedNodeName", apimachinery::Node::from("n1"), 1),
        ("n2", "status.observedGeneration", apimachinery::Node::from(-1_i64), 1),
    ] {
        let pod = format!("spec: {{nodeName: {node}, containers: [{{name: c, image: i}}]}}");
        let old = created(&KIND, &pod);
        let mut new = old.clone();
        new.set(field, value);
        assert_eq!(KIND.validate_status_update(&new, &old).len(), errors, "{node} {field}");
    }
}

#[test]
fn a_status_update_that_omits_the_claims_keeps_them() {
    use crate::groups::kinds::testing::defaulted;

    let status = |claim: &str| {
        let claims = format!("resourceClaimStatuses: [{{name: a, resourceClaimName: {claim}}}]");
        format!("status: {{{claims}, extendedResourceClaimStatus: {{resourceClaimName: {claim}}}}}")
    };
    let old = defaulted(&KIND, &status("old"));

    for (given, want) in [("status: {phase: Running}", "old"), (&status("new"), "new")] {
        let mut new = defaulted(&KIND, given);
        KIND.prepare_for_status_update(&mut new, &old);
        assert_eq!(new.str_at("status.resourceClaimStatuses.0.resourceClaimName"), want);
        assert_eq!(new.str_at("status.extendedResourceClaimStatus.resourceClaimName"), want);
    }
}
