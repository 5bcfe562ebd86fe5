//! A pod gets a device from a device plugin, and a claim gets one from a ResourceSlice.

use std::process::Command;

use chaos_tests::Cluster;
use testing::kubernetes::Process;

use crate::{python_client::PYTHON, traffic::await_output};

const PLUGIN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/fixtures/device-plugin");
const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: gpu}
spec:
  containers: [{name: c, image: 'kontiki.io/demo:1', resources: {limits: {example.com/gpu: 1}}}]
";
const CLAIM: &str = r#"
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: w1}
spec:
  driver: example.com
  nodeName: w1
  pool: {name: w1, generation: 1, resourceSliceCount: 1}
  devices: [{name: small, attributes: {cores: {int: 1}}}, {name: large, attributes: {cores: {int: 8}}}]
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: fast}
spec: {selectors: [{cel: {expression: 'device.attributes["example.com"].cores > 4'}}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: fast}
spec: {spec: {devices: {requests: [{name: one, exactly: {deviceClassName: fast}}]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: claims}
spec:
  resourceClaims: [{name: fast, resourceClaimTemplateName: fast}]
  containers: [{name: c, image: 'kontiki.io/demo:1', resources: {claims: [{name: fast}]}}]
"#;

pub(crate) fn a_pod_gets_the_device_of_a_plugin(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let mut plugin = Command::new(PYTHON);
    plugin.arg(PLUGIN).arg(cluster.host_dir("w1", "agent").join("state/kubelet/device-plugins"));
    let _plugin = Process::spawn(&mut plugin, &cluster.dir().join("plugin.log")).expect("the plugin starts");
    kubectl.with_input("create -f -", POD);
    kubectl.ok("wait pod/gpu --for=condition=Ready --timeout=60s");
    assert!(kubectl.ok("exec gpu -- /demo env").contains("GPUS=gpu-0"));
    assert_eq!(kubectl.ok("exec gpu -- /demo cat /dev/gpu"), "");
}

pub(crate) fn a_claim_is_allocated_and_its_pod_waits_for_the_driver(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    kubectl.with_input("create -f -", CLAIM);
    await_output(&kubectl, "get resourceclaims -o jsonpath={..allocation.devices.results[0].device}", "large");
    await_output(&kubectl, "get events --field-selector involvedObject.name=claims", "FailedPrepareDynamicResources");
}
