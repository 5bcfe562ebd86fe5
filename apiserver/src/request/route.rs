//! Checks that a path is valid for its resource's scope. One parser reads all paths, so this rejects those that
//! upstream would have no route for.

use api::{kind::Kind, status::Status};
use apimachinery::names;

use crate::{error::Result, request::info::RequestInfo};

/// Subresources whose path goes on after their name.
const OPEN_ENDED: [&str; 1] = ["proxy"];

/// Refuses an address that no resource of this scope has, and methods that its collection or object does not take.
pub(crate) fn check(info: &RequestInfo, kind: &Kind) -> Result<()> {
    let nowhere = || Err(Status::no_such_resource().into());
    let not_allowed = || Err(Status::method_not_allowed().into());
    let has_more = !info.rest().trim_matches('/').is_empty() && !OPEN_ENDED.contains(&info.subresource());
    let has_no_route = info.verb() == "proxy" || info.verb() == "watch" && !info.subresource().is_empty();
    if has_more || has_no_route || !kind.is_namespaced() && !info.namespace().is_empty() {
        return nowhere();
    }

    // Both become a part of the storage key.
    for (what, text) in [("Namespace", info.namespace()), ("Name", info.name())] {
        if let Some(why) = names::path_segment(text).first() {
            return Err(Status::bad_request(format!("{what} parameter invalid: {text:?}: {why}")).into());
        }
    }

    // A list may carry a name that its field selector gave it.
    let collection = matches!(info.verb(), "list" | "watch" | "deletecollection") || info.name().is_empty();
    if kind.is_namespaced() && info.namespace().is_empty() {
        return match (collection, info.verb()) {
            (true, "list" | "watch") => Ok(()),
            (true, _) if kind.custom.is_none() => not_allowed(),
            _ => nowhere(),
        };
    }
    if collection && matches!(info.verb(), "update" | "patch") {
        return not_allowed();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Method;

    #[test]
    fn addresses_fit_the_scope_of_their_resource() {
        let cases = [
            ("GET", "/api/v1/pods", 200),
            ("GET", "/api/v1/pods?fieldSelector=metadata.name%3Dx", 200),
            ("GET", "/api/v1/pods?watch=1", 200),
            ("POST", "/api/v1/pods", 405),
            ("DELETE", "/api/v1/pods", 405),
            ("GET", "/api/v1/pods/x", 404),
            ("GET", "/api/v1/namespaces/a/pods/x", 200),
            ("GET", "/api/v1/namespaces/a/pods/x/log/more", 404),
            ("GET", "/api/v1/namespaces/a/pods/x/proxy/some/path", 200),
            ("PUT", "/api/v1/namespaces/a/pods", 405),
            ("PATCH", "/api/v1/namespaces/a/pods", 405),
            ("DELETE", "/api/v1/namespaces/a/pods", 200),
            ("GET", "/api/v1/namespaces/a/nodes/x", 404),
            ("GET", "/api/v1/nodes/x", 200),
            ("GET", "/api/v1/namespaces/a", 200),
            ("PUT", "/api/v1/namespaces", 405),
            ("GET", "/api/v1/namespaces/a/namespaces/a", 404),
            ("GET", "/api/v1/namespaces/a/status/", 200),
            ("GET", "/api/v1/watch/nodes/x/status", 404),
            ("GET", "/api/v1/proxy/nodes/x", 404),
            ("GET", "/api/v1/nodes/..", 400),
            ("GET", "/api/v1/nodes/a%25b", 400),
            ("GET", "/api/v1/namespaces/../pods", 400),
        ];
        for (method, path, expected) in cases {
            let info = RequestInfo::new(&method.parse::<Method>().unwrap(), &path.parse().unwrap());
            let kind = api::kind::lookup("", "v1", info.resource()).unwrap();
            let code = check(&info, kind).map_or_else(|error| error.0.http_code(), |()| 200);
            assert_eq!(code, expected, "{method} {path}");
        }
    }
}
