//! The volume plugins of this node, besides CSI.

use std::sync::Arc;

use super::plugin::Plugin;
use crate::config::Config;

/// The first plugin that recognises a volume handles it.
pub(super) fn built_in(_config: &Arc<Config>) -> Vec<Arc<dyn Plugin>> {
    Vec::new()
}
