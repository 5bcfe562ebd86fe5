//! A container's AppArmor and seccomp profiles, and the safe sysctls.

/// Followed by a container's name, this is the key of the annotation that preceded `appArmorProfile`.
pub const APP_ARMOR_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
/// Followed by a container's name, this is the key of the annotation that preceded its `seccompProfile`.
pub const SECCOMP_PREFIX: &str = "container.seccomp.security.alpha.kubernetes.io/";
/// The annotation that preceded the pod's `seccompProfile`.
pub const SECCOMP_OF_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";

/// The sysctls that affect no other pod, each with the minor version of Kubernetes that first allowed it.
pub const SAFE_SYSCTLS: [(&str, u16); 14] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_notsent_lowat", 37),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_slow_start_after_idle", 37),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.tcp_wmem", 32),
];

/// An AppArmor or seccomp profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile<'a> {
    /// The runtime's default profile.
    RuntimeDefault,
    /// No profile.
    Unconfined,
    /// The node's profile of this name.
    Localhost(&'a str),
}

impl<'a> Profile<'a> {
    /// Reads the fields `type` and `localhostProfile`. Returns `None` if they are absent or invalid.
    pub fn from_fields(kind: &str, localhost_profile: Option<&'a str>) -> Option<Self> {
        match kind {
            "RuntimeDefault" => Some(Self::RuntimeDefault),
            "Unconfined" => Some(Self::Unconfined),
            "Localhost" => localhost_profile.map(Self::Localhost),
            _ => None,
        }
    }

    /// Reads the value of an AppArmor annotation. Returns `None` if it is empty or invalid.
    pub fn from_app_armor_annotation(value: &'a str) -> Option<Self> {
        match value {
            "runtime/default" => Some(Self::RuntimeDefault),
            "unconfined" => Some(Self::Unconfined),
            _ => value.strip_prefix("localhost/").map(Self::Localhost),
        }
    }

    /// Reads the value of a seccomp annotation, which has one more name for the default profile.
    pub fn from_seccomp_annotation(value: &'a str) -> Option<Self> {
        match value {
            "docker/default" => Some(Self::RuntimeDefault),
            _ => Self::from_app_armor_annotation(value),
        }
    }

    /// The value of the field `type`.
    pub fn kind(self) -> &'static str {
        match self {
            Self::RuntimeDefault => "RuntimeDefault",
            Self::Unconfined => "Unconfined",
            Self::Localhost(_) => "Localhost",
        }
    }
}
