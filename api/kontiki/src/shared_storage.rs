//! Shared claims: a directory for each on an NFS export, a CephFS or a GlusterFS volume that a StorageClass names.

use std::collections::BTreeMap;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The provisioner of such a class, and the CSI driver of its volumes. The agent serves it without a socket.
pub const DRIVER: &str = "shared.kontiki.io";
/// The class parameter that names the Secret with the key for CephFS.
pub const SECRET_NAME: &str = "secretName";
/// The class parameter for that Secret's namespace.
pub const SECRET_NAMESPACE: &str = "secretNamespace";
/// What a node reports if it can set quotas on GlusterFS volumes.
pub const GLUSTER_SERVER: &str = "glusterd";

/// A kind of file server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Engine {
    /// NFS.
    #[default]
    Nfs,
    /// GlusterFS.
    GlusterFs,
    /// CephFS.
    CephFs,
}

impl Engine {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Nfs, Self::GlusterFs, Self::CephFs];

    /// Its value of the parameter `type`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Nfs => "nfs",
            Self::GlusterFs => "glusterfs",
            Self::CephFs => "cephfs",
        }
    }

    /// The Debian package of its client.
    pub fn package(self) -> &'static str {
        match self {
            Self::Nfs => "nfs-common",
            Self::GlusterFs => "glusterfs-client",
            Self::CephFs => "ceph-fuse",
        }
    }

    fn parameters(self) -> &'static [&'static str] {
        match self {
            Self::Nfs => &["type", "servers", "path", "releaseAfterFence"],
            Self::GlusterFs => &["type", "servers", "path", "quota"],
            Self::CephFs => &["type", "servers", "path", "quota", "user", SECRET_NAME, SECRET_NAMESPACE],
        }
    }
}

/// The file system of a class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Share {
    /// Its kind.
    pub engine: Engine,
    /// Its servers, or Ceph's monitors.
    pub servers: Vec<String>,
    /// The directory that holds the volumes. For GlusterFS it begins with the volume's name.
    pub path: String,
    /// The Ceph user.
    pub user: Option<String>,
    /// Whether each volume's size is enforced.
    pub quota: bool,
    /// Whether a lost node's volume is given to another node once the fence has run out.
    pub release_after_fence: bool,
    /// The class's mount options.
    pub options: Vec<String>,
}

impl Share {
    /// From the parameters of a class, which are also the attributes of its volumes. The error names the fix.
    pub fn parse(parameters: &BTreeMap<String, String>, options: &[String]) -> Result<Self, String> {
        let get = |name: &str| parameters.get(name).map_or("", |value| value.trim());
        let engine = Engine::ALL.into_iter().find(|engine| engine.name() == get("type"));
        let engine = engine.ok_or("set the parameter type to nfs, glusterfs or cephfs")?;
        if let Some(unknown) = parameters.keys().find(|name| !engine.parameters().contains(&name.as_str())) {
            return Err(format!(
                "remove the parameter {unknown:?}: {} has {}",
                engine.name(),
                engine.parameters().join(", ")
            ));
        }
        let flag = |name: &str, default: bool| match get(name) {
            "" => Ok(default),
            text => text.parse().map_err(|_| format!("set the parameter {name} to \"true\" or \"false\"")),
        };
        let servers = Vec::from_iter(get("servers").split([',', ' ']).filter(|it| !it.is_empty()).map(str::to_owned));
        let are_valid = match engine {
            Engine::Nfs => servers.len() == 1,
            Engine::GlusterFs => servers.iter().all(|server| server.parse::<IpAddr>().is_ok()),
            Engine::CephFs => true,
        };
        if servers.is_empty() || !are_valid {
            return Err(
                "set the parameter servers to one NFS server, or to the IP addresses of GlusterFS' servers or \
                        Ceph's monitors with commas between them"
                    .to_owned(),
            );
        }
        let path = get("path").trim_matches('/');
        let path = match engine {
            Engine::GlusterFs if path.is_empty() => {
                return Err("set the parameter path to the GlusterFS volume".to_owned());
            }
            Engine::Nfs if get("path").is_empty() => return Err("set the parameter path to the export".to_owned()),
            Engine::GlusterFs => path.to_owned(),
            Engine::Nfs | Engine::CephFs => format!("/{path}"),
        };
        if engine == Engine::CephFs && (get(SECRET_NAME).is_empty() || get(SECRET_NAMESPACE).is_empty()) {
            return Err(format!(
                "set the parameters {SECRET_NAME} and {SECRET_NAMESPACE} to the Secret with the user's key"
            ));
        }
        Ok(Self {
            engine,
            servers,
            path,
            user: Some(get("user").to_owned()).filter(|user| !user.is_empty()),
            quota: flag("quota", engine == Engine::CephFs)?,
            release_after_fence: flag("releaseAfterFence", engine != Engine::Nfs)?,
            options: options.to_vec(),
        })
    }

    /// The path of a volume's directory.
    pub fn path_of(&self, handle: &str) -> String {
        format!("{}/{handle}", self.path.trim_end_matches('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Share, String> {
        Share::parse(&serde_saphyr::from_str(&format!("{{{text}}}")).unwrap(), &[])
    }

    #[test]
    fn parameters_are_read_as_people_write_them() {
        let share = parse("type: glusterfs, servers: '10.0.0.1, 10.0.0.2,', path: /data/").unwrap();
        assert_eq!((share.servers.len(), share.path_of("v").as_str(), share.release_after_fence), (2, "data/v", true));
        let share = parse("type: nfs, servers: files, path: /").unwrap();
        assert_eq!((share.path_of("v").as_str(), share.release_after_fence), ("/v", false));
    }

    #[test]
    fn a_mistake_names_its_fix() {
        for (text, fix) in [
            ("server: a", "parameter type"),
            ("type: nfs, server: a", "remove the parameter \"server\""),
            ("type: nfs, servers: 'a,b', path: /", "one NFS server"),
            ("type: nfs, servers: a", "to the export"),
            ("type: glusterfs, servers: name, path: a", "IP addresses"),
            ("type: glusterfs, servers: 10.0.0.1, path: a, quota: 'yes'", "\"true\" or \"false\""),
            ("type: cephfs, servers: a", "secretName"),
        ] {
            assert!(parse(text).unwrap_err().contains(fix), "{text}");
        }
    }
}
