use crate::groups::core::v1::{pod, pod_template};
use crate::groups::kinds::testing::advice;

/// A specification, and what is told of it.
const CASES: &[(&str, &[&str])] = &[
    ("containers: [{name: c, image: x, env: [{name: A, value: a}], ports: [{containerPort: 80}]}]", &[]),
    (
        "{nodeSelector: {beta.kubernetes.io/os: linux}, topologySpreadConstraints: [{maxSkew: 1, topologyKey: failure-domain.beta.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule}]}",
        &[
            "spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use \"kubernetes.io/os\" instead",
            "spec.topologySpreadConstraints[0].topologyKey: failure-domain.beta.kubernetes.io/zone is deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead",
            "spec.topologySpreadConstraints[0].labelSelector: a null labelSelector results in matching no pod",
        ],
    ),
    (
        "affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: beta.kubernetes.io/arch, operator: In, values: [LONG]}]}}]}, podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: a}]}}",
        &[
            "spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].preference.matchExpressions[0].key: beta.kubernetes.io/arch is deprecated since v1.14; use \"kubernetes.io/arch\" instead",
            "spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].preference.matchExpressions[0].values[0]: LONG is invalid, must be no more than 63 bytes",
            "spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector: a null labelSelector results in matching no pod",
        ],
    ),
    (
        "{volumes: [{name: a, gitRepo: {repository: r}}], hostAliases: [{ip: 10.0.0.1}, {ip: 10.0.0.1}], imagePullSecrets: [{name: s}, {name: s}, {}]}",
        &[
            "spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
            "spec.hostAliases[1].ip: duplicate ip \"10.0.0.1\"",
            "spec.imagePullSecrets[1].name: duplicate name \"s\"",
            "spec.imagePullSecrets[2].name: invalid empty name \"\"",
        ],
    ),
    (
        "dnsConfig: {nameservers: ['2001:0db8::1']}",
        &[
            "spec.dnsConfig.nameservers[0]: IPv6 address \"2001:0db8::1\" should be in RFC 5952 canonical format (\"2001:db8::1\")",
        ],
    ),
    (
        "containers: [{name: c, image: x, resources: {requests: {memory: 100m, cpu: 100m}}, env: [{name: A, value: a}, {name: A, value: $(A)b}, {name: A, value: c}]}]",
        &[
            "spec.containers[0].resources.requests[memory]: fractional byte value \"100m\" is invalid, must be an integer",
            "spec.containers[0].env[2]: hides previous definition of \"A\", which may be dropped when using apply",
        ],
    ),
    (
        "containers: [{name: c, ports: [{name: web, containerPort: 80}, {containerPort: 80}, {containerPort: 80, protocol: UDP, hostIP: 10.0.0.2}]}, {name: d, ports: [{name: web, containerPort: 81, hostPort: 1}, {containerPort: 81, hostPort: 1, hostIP: 10.0.0.1}, {containerPort: 81}]}]",
        &[
            "spec.containers[0].ports[1]: duplicate port definition with spec.containers[0].ports[0]",
            "spec.containers[0].ports[2]: hostIP set without hostPort: {Name: HostPort:0 ContainerPort:80 Protocol:UDP HostIP:10.0.0.2}",
            "spec.containers[1].ports[0]: duplicate port name \"web\" with spec.containers[0].ports[0], services and probes that select ports by name will use spec.containers[0].ports[0]",
            "spec.containers[1].ports[1]: dangerously ambiguous port definition with spec.containers[1].ports[0]",
            "spec.containers[1].ports[2]: overlapping port definition with spec.containers[1].ports[0]",
        ],
    ),
    (
        "volumes: [{name: a, configMap: {name: m, items: [{key: a, path: x}, {key: b, path: x/y}, {key: c, path: xy}]}}, {name: b, projected: {sources: [{secret: {name: s, items: [{key: a, path: t/a}]}}, {serviceAccountToken: {path: t}}, {}]}}]",
        &[
            "volume \"a\" (ConfigMap \"m\"): overlapping paths: \"x/y\" with \"x\"",
            "volume \"b\" (Projected) has no sources provided",
            "volume \"b\" (Projected): overlapping paths: \"t\" (ServiceAccountToken) with \"t/a\" (Secret \"s\")",
        ],
    ),
];

#[test]
fn what_is_odd_in_a_pod_is_told() {
    for (spec, want) in CASES {
        let long = |text: &str| text.replace("LONG", &"a".repeat(64));
        let (opening, closing) = if spec.starts_with('{') { ("", "") } else { ("{", "}") };
        let want: Vec<String> = want.iter().map(|text| long(text)).collect();
        assert_eq!(advice(&pod::KIND, &long(&format!("spec: {opening}{spec}{closing}"))), want, "{spec}");
    }
}

#[test]
fn only_in_a_template_time_to_end_can_be_less_than_nothing() {
    let spec = "{terminationGracePeriodSeconds: -1, containers: [{name: c, image: x}]}";
    assert_eq!(advice(&pod::KIND, &format!("spec: {spec}")), [""; 0]);
    assert_eq!(
        advice(&pod_template::KIND, &format!("template: {{spec: {spec}}}")),
        [
            "template.spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"
        ]
    );
}

#[test]
fn annotations_that_are_fields_by_now_are_told() {
    let seccomp = "seccomp.security.alpha.kubernetes.io/pod: x, container.seccomp.security.alpha.kubernetes.io/c: x";
    let pod = |spec: &str| {
        let metadata = format!("{{name: a.b, annotations: {{{seccomp}, security.alpha.kubernetes.io/sysctls: x}}}}");
        let told = advice(&pod::KIND, &format!("{{metadata: {metadata}, spec: {spec}}}"));
        told.into_iter().map(|text| text.split(':').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let [sysctls, of_pod, of_container] = [
        "metadata.annotations[security.alpha.kubernetes.io/sysctls]",
        "metadata.annotations[seccomp.security.alpha.kubernetes.io/pod]",
        "metadata.annotations[container.seccomp.security.alpha.kubernetes.io/c]",
    ];
    assert_eq!(pod("{containers: [{name: c}]}"), ["metadata.name", sysctls, of_pod, of_container]);
    let both = "{securityContext: {seccompProfile: {type: RuntimeDefault}}, containers: [{name: c}]}";
    assert_eq!(pod(both), ["metadata.name", sysctls, of_container], "the field counts, where it is set");
}
