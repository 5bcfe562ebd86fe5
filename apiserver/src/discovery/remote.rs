//! What discovery and OpenAPI show of a group version that an aggregated server serves.

use std::sync::Arc;

use bytes::Bytes;

use crate::discovery::openapi;

/// One APIService with a Service. The documents are the last ones that its server sent.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Remote {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) group_priority: i64,
    pub(crate) version_priority: i64,
    /// Whether the server responded to the last check.
    pub(crate) is_current: bool,
    /// Its APIResourceList.
    pub(crate) resources: Bytes,
    /// Its part of OpenAPI v2, as [`openapi::remote::extract`] returns it.
    pub(crate) openapi_v2: Bytes,
    pub(crate) openapi_v3: Option<Arc<openapi::Generated>>,
}
