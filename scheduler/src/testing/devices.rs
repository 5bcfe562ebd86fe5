//! Objects of dynamic resource allocation as YAML documents. The driver is `a.b`.

pub(crate) fn object(kind: &str, name: &str, spec: &str) -> String {
    format!("{{apiVersion: resource.k8s.io/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n---\n")
}

/// The class `gpus`.
pub(crate) fn class(spec: &str) -> String {
    object("DeviceClass", "gpus", spec)
}

/// A slice of the pool `p`.
pub(crate) fn part(name: &str, generation: u32, count: u32, rest: &str) -> String {
    let pool = format!("pool: {{name: p, generation: {generation}, resourceSliceCount: {count}}}");
    object("ResourceSlice", name, &format!("driver: a.b, {pool}, {rest}"))
}

/// The whole pool of a node, which has the node's name.
pub(crate) fn slice(node: &str, devices: &str) -> String {
    let pool = format!("pool: {{name: {node}, resourceSliceCount: 1}}");
    object("ResourceSlice", node, &format!("driver: a.b, {pool}, nodeName: {node}, devices: [{devices}]"))
}

/// A request for the class `gpus`.
pub(crate) fn request(name: &str, rest: &str) -> String {
    format!("{{name: {name}, exactly: {{deviceClassName: gpus, {rest}}}}}")
}

pub(crate) fn claim(name: &str, requests: &[String], rest: &str) -> String {
    object("ResourceClaim", name, &format!("devices: {{requests: [{}], {rest}}}", requests.join(", ")))
}

pub(crate) fn selector(expression: &str) -> String {
    format!("selectors: [{{cel: {{expression: \"{expression}\"}}}}]")
}
