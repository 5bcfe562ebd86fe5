//! A ValidatingAdmissionPolicy decides what kubectl may create.

use chaos_tests::{Cluster, cluster::TIMEOUT, command::run};
use testing::eventually_blocking;

const POLICY: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: names}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [secrets]}]}
  validations: [{expression: "object.metadata.name != 'taboo'", message: choose another name}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: names}
spec: {policyName: names, validationActions: [Deny]}
"#;

pub(crate) fn a_policy_refuses_only_what_it_names(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    kubectl.with_input("create -f -", POLICY);
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command("create secret generic taboo --dry-run=server"));
        if !said.success && said.err.contains("choose another name") { Ok(()) } else { Err(said.all()) }
    });
    kubectl.ok("create secret generic welcome");
}
