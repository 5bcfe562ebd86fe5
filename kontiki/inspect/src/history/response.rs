//! A master's response to `?history`.

use apimachinery::view::{Any, List, Unstructured};

apimachinery::view! {
    pub(super) struct Response, ResponseMut {
        "kind" kind: &'a str,
        "compactedRevision" compacted_revision: i64,
        "compactedTime" compacted_time: &'a str,
        "more" more: bool,
        "unreadable" unreadable: bool,
        "versions" versions: List<'a, Version<'a>>,
    }

    /// A deletion has no object.
    pub(super) struct Version, VersionMut {
        "revision" revision: i64,
        "type" type_: &'a str,
        "observedTime" observed_time: Any<'a>,
        "object" object: Unstructured<'a>,
    }
}
