//! What a master tells admission: the optional plugins, and the addresses that only it knows.

use std::net::IpAddr;

use apimachinery::cidr::Cidr;

use crate::config::file::ConfigError;

const DENY_SERVICE_EXTERNAL_IPS: &str = "DenyServiceExternalIPs";
/// Kubernetes' names of the plugins that always run.
const ALWAYS_ENABLED: &str = "\
    CertificateApproval CertificateSigning CertificateSubjectRestriction DefaultIngressClass DefaultStorageClass \
    DefaultTolerationSeconds LimitRanger MutatingAdmissionPolicy MutatingAdmissionWebhook NamespaceLifecycle \
    NodeRestriction PersistentVolumeClaimResize PodResizeValidator PodSecurity PodTopologyLabels Priority \
    ResourceQuota RuntimeClass ServiceAccount StorageObjectInUseProtection TaintNodesByCondition \
    ValidatingAdmissionPolicy ValidatingAdmissionWebhook";
/// Those of them that wait for a controller, and so can be turned off in a standalone server.
const NEED_CONTROLLERS: [&str; 3] = ["ServiceAccount", "StorageObjectInUseProtection", "TaintNodesByCondition"];

/// The settings of admission.
#[derive(Clone, Debug, Default)]
pub struct AdmissionOptions {
    /// Whether the plugin DenyServiceExternalIPs runs.
    pub deny_service_external_ips: bool,
    /// The API's virtual address, which no Service may take.
    pub virtual_address: Option<IpAddr>,
    /// The ranges of pod addresses, likewise.
    pub pod_cidrs: Vec<Cidr>,
    /// The address that leads to this master from outside its network. It is published with its own.
    pub external_address: Option<IpAddr>,
    /// How long a pod stays on a node that is not ready, unless it says so itself. `None`: as on an unreachable one.
    pub not_ready_toleration_seconds: Option<i64>,
    /// With `--disable coredns`: there is no built-in Service `kube-dns`.
    pub is_dns_disabled: bool,
    /// With another service proxy, which needs EndpointSlices for that Service.
    pub is_service_proxy_disabled: bool,
    /// All names of `--disable`, with commas between them. They are published, so that agents can compare their own.
    pub disabled: String,
    /// For a standalone server, the plugins that are turned off.
    standalone: Option<Vec<String>>,
}

impl AdmissionOptions {
    /// The options for the names in `--enable-admission-plugins`.
    ///
    /// # Errors
    /// If a plugin is not implemented.
    pub fn enabling(plugins: &[String]) -> Result<Self, ConfigError> {
        let mut options = Self::default();
        for name in plugins.iter().map(|name| name.trim()).filter(|name| !name.is_empty()) {
            if name == DENY_SERVICE_EXTERNAL_IPS {
                options.deny_service_external_ips = true;
            } else if !ALWAYS_ENABLED.split(' ').any(|known| known == name) {
                return Err(ConfigError(format!(
                    "--enable-admission-plugins: there is no plugin {name:?}; remove it. {DENY_SERVICE_EXTERNAL_IPS} is the \
                     only one that is off by default"
                )));
            }
        }
        Ok(options)
    }

    /// For a server without a cluster, which does only what kube-apiserver does. `disabled` is `--disable-admission-plugins`.
    ///
    /// # Errors
    /// If a plugin cannot be turned off.
    pub fn standalone(self, disabled: &[String]) -> Result<Self, ConfigError> {
        if let Some(name) = disabled.iter().find(|name| !name.is_empty() && !NEED_CONTROLLERS.contains(&name.as_str()))
        {
            let known = NEED_CONTROLLERS.join(", ");
            return Err(ConfigError(format!("--disable-admission-plugins: remove {name:?}; it takes only {known}")));
        }
        Ok(Self { standalone: Some(disabled.to_vec()), is_dns_disabled: true, ..self })
    }

    pub(crate) fn is_standalone(&self) -> bool {
        self.standalone.is_some()
    }

    pub(crate) fn runs(&self, plugin: &str) -> bool {
        self.standalone.iter().flatten().all(|disabled| disabled != plugin)
    }
}
