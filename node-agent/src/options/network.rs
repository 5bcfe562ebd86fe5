//! Flags for pod DNS and egress.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::network::cidr::Cidr;

/// Pod DNS and egress.
#[derive(Debug, Clone, Args)]
#[non_exhaustive]
pub struct NetworkOptions {
    /// The resolver configuration for pods and for names outside the cluster, in place of /etc/resolv.conf
    #[arg(long, value_name = "FILE", value_parser = readable_file)]
    pub resolv_conf: Option<PathBuf>,
    /// Networks that have a route to pods, and should see pod addresses instead of the node's
    #[arg(long, value_name = "CIDR,...", value_delimiter = ',')]
    pub non_masquerade_cidrs: Vec<Cidr>,
}

impl NetworkOptions {
    /// The file that names the node's DNS servers.
    pub(crate) fn resolver_file(&self) -> &Path {
        self.resolv_conf.as_deref().unwrap_or(Path::new("/etc/resolv.conf"))
    }
}

fn readable_file(text: &str) -> Result<PathBuf, String> {
    match crate::pod::host_files::read(Path::new(text)) {
        Ok(_) => Ok(text.into()),
        Err(error) => Err(format!("{error}; name a file in the format of resolv.conf, or /dev/null for none")),
    }
}
