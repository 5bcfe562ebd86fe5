//! Reads the machine's system information from the kernel.

use k8s_openapi::api::core::v1::NodeSystemInfo;
use node_agent_runtime::image::architecture;

/// The version of Kubernetes whose API the agent speaks.
pub(crate) const KUBERNETES_VERSION: &str = concat!("v1.37.0+kontiki.", env!("CARGO_PKG_VERSION"));
const RUNTIME_VERSION: &str = concat!("kontiki://", env!("CARGO_PKG_VERSION"));

/// Names and versions.
pub(crate) fn info() -> NodeSystemInfo {
    let line = |path: &str| read(path).trim().to_owned();
    NodeSystemInfo {
        architecture: architecture().to_owned(),
        boot_id: line("/proc/sys/kernel/random/boot_id"),
        container_runtime_version: RUNTIME_VERSION.to_owned(),
        kernel_version: line("/proc/sys/kernel/osrelease"),
        kubelet_version: KUBERNETES_VERSION.to_owned(),
        machine_id: line("/etc/machine-id"),
        operating_system: "linux".to_owned(),
        os_image: os_image(&read("/etc/os-release")),
        system_uuid: line("/sys/class/dmi/id/product_uuid"),
        ..NodeSystemInfo::default()
    }
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn os_image(os_release: &str) -> String {
    let name = os_release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.map_or_else(|| "Linux".to_owned(), |name| name.trim_matches('"').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_kernel_s_formats() {
        assert_eq!(os_image("NAME=x\nPRETTY_NAME=\"Debian GNU/Linux 12\"\n"), "Debian GNU/Linux 12");
        assert!(info().kubelet_version.starts_with("v1.37.0+kontiki."));
    }
}
