//! The health, metrics and JWKS endpoints.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, HeaderValue, StatusCode, header};

use crate::{
    registry::memory::report::MemoryReport,
    request::info::RequestInfo,
    request::withdrawal::{impairment, reason},
    response::headers::with_type,
    server::Server,
    server::metrics,
};

/// A flush takes a millisecond or ten. Who writes through a master whose disk stalls waits for as long as it does, since the answer
/// comes once the write is applied there: it is better off with another master.
const STALLED: Duration = Duration::from_secs(1);
const ENDPOINTS: [&str; 3] = ["healthz", "livez", "readyz"];

/// One thing that is looked at: its name, and what is wrong if something is.
type Check = (&'static str, Result<(), &'static str>);

/// Answers a health, metrics or key path.
pub(crate) fn path(server: &Arc<Server>, info: &RequestInfo, headers: &HeaderMap) -> Option<Response> {
    let path = info.path().trim_end_matches('/');
    match path {
        "/metrics" => {
            server.metrics.look(server.flow_control.observe(), &server.storage);
            return Some(metrics::answer(&server.registry.read(), headers));
        }
        "/metrics/slis" => {
            for endpoint in ENDPOINTS {
                let checks = server.checks(endpoint).into_iter().map(|(name, passed)| (name, passed.is_ok()));
                server.metrics.checked(endpoint, &Vec::from_iter(checks));
            }
            return Some(metrics::answer(&server.indicators, headers));
        }
        "/openid/v1/jwks" => return Some(json("application/jwk-set+json", &server.keys.jwks())),
        "/.well-known/openid-configuration" => {
            let uri = format!("https://{}/openid/v1/jwks", server.config.advertised());
            return Some(json("application/json", &server.keys.discovery(&uri)));
        }
        MemoryReport::PATH => {
            return Some(axum::Json(server.memory.report(server.storage.store())?).into_response());
        }
        _ if path.starts_with("/debug/") => {
            let now = server.config.env.now();
            let table = crate::request::flow_control::debug::dump(&server.flow_control, path, info.query(), now)?;
            return Some(plain(StatusCode::OK, table));
        }
        _ => {}
    }
    let (endpoint, only) = path.strip_prefix('/')?.split_once('/').unwrap_or((path.get(1..)?, ""));
    let endpoint = ENDPOINTS.into_iter().find(|known| *known == endpoint)?;
    let checks = server.checks(endpoint);
    if !only.is_empty() {
        let (_, passed) = checks.into_iter().find(|(name, _)| *name == only)?;
        return Some(match passed {
            Ok(()) => plain(StatusCode::OK, "ok"),
            Err(why) => plain(StatusCode::INTERNAL_SERVER_ERROR, format!("internal server error: {why}\n")),
        });
    }
    let excluded = info.query().all("exclude").map(str::to_owned).collect();
    let verbose = info.query().get("verbose").is_some();
    let (healthy, lines) = report(&checks, excluded);
    Some(match (healthy, verbose) {
        (true, false) => plain(StatusCode::OK, "ok"),
        (true, true) => plain(StatusCode::OK, format!("{lines}{endpoint} check passed\n")),
        (false, _) => plain(StatusCode::INTERNAL_SERVER_ERROR, format!("{lines}{endpoint} check failed\n")),
    })
}

/// One line a check, and whether all that are not left out pass. Why one fails is for who asks for it alone.
fn report(checks: &[Check], mut excluded: BTreeSet<String>) -> (bool, String) {
    let (mut healthy, mut lines) = (true, String::new());
    for (name, passed) in checks {
        if excluded.remove(*name) {
            lines.push_str(&format!("[+]{name} excluded: ok\n"));
        } else if passed.is_ok() {
            lines.push_str(&format!("[+]{name} ok\n"));
        } else {
            healthy = false;
            lines.push_str(&format!("[-]{name} failed: reason withheld\n"));
        }
    }
    if !excluded.is_empty() {
        let unknown: Vec<String> = excluded.iter().map(|name| apimachinery::validation::quoted(name)).collect();
        let unknown = unknown.join(",");
        lines.push_str(&format!("warn: some health checks cannot be excluded: no matches for {unknown}\n"));
    }
    (healthy, lines)
}

impl Server {
    /// Every check of an endpoint with its result. Being alive needs nothing but an answer: a server without a quorum
    /// must not be restarted for it.
    fn checks(&self, endpoint: &str) -> Vec<Check> {
        let mut checks = vec![("ping", Ok(()))];
        if endpoint == "livez" {
            return checks;
        }
        let pass = |passed: bool, why: &'static str| if passed { Ok(()) } else { Err(why) };
        let quorum = pass(self.storage.store().has_quorum(), "this master cannot reach a majority of the masters");
        let sound = pass(self.storage.store().check_sound().is_ok(), "the local replica differs from the leader's");
        // Our clients close their connections at once when this check fails.
        let unimpaired = impairment(self.storage.store()).map(reason).map_or(Ok(()), Err);
        checks.push(("etcd", quorum.and(sound).and(unimpaired)));
        if endpoint == "readyz" {
            let status = self.storage.store().status();
            let serves = self.storage.store().withdrawal().map(reason).map_or(Ok(()), Err);
            let flushed =
                pass(status.fsync_pending < STALLED, "the local disk stalls: an fsync of the log has not completed");
            let replica = flushed.and(quorum).and(serves);
            let opens = pass(self.storage.opens_secrets(), "master.key does not open the cluster's Secrets");
            let keys_pending = self.readiness.keys_pending.load(Ordering::Acquire);
            let replica = replica.and(opens).and(pass(!keys_pending, "keys and revocations may be out of date"));
            checks.push(("etcd-readiness", replica));
            let roles = pass(self.readiness.roles_loaded(), "roles and bindings have not been read yet");
            checks.push(("poststarthook/rbac/bootstrap-roles", roles));
            let system_objects = self.readiness.system_objects.load(Ordering::Acquire);
            let system_objects = pass(system_objects, "system objects have not been created yet");
            checks.push(("poststarthook/start-system-namespaces-controller", system_objects));
            let definitions = self.readiness.definitions.load(Ordering::Acquire);
            let definitions = pass(definitions, "custom resource definitions have not been read yet");
            checks.push(("poststarthook/crd-informer-synced", definitions));
            let ending = self.readiness.ending.load(Ordering::Acquire);
            checks.push(("shutdown", pass(!ending, "process is shutting down")));
        }
        checks
    }

    /// The names of the readiness checks that fail.
    pub(crate) fn failing_checks(&self) -> Vec<&'static str> {
        self.checks("readyz").into_iter().filter(|(_, passed)| passed.is_err()).map(|(name, _)| name).collect()
    }
}

fn plain(code: StatusCode, text: impl Into<Body>) -> Response {
    let mut response = with_type(code, "text/plain; charset=utf-8", text);
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    response
}

fn json(kind: &'static str, value: &serde_json::Value) -> Response {
    let mut response = with_type(StatusCode::OK, kind, value.to_string());
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("public, max-age=3600"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_read_as_upstream_writes_them() {
        let checks = [("ping", Ok(())), ("etcd", Err("no leader")), ("shutdown", Ok(()))];
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let failed = "[+]ping ok\n[-]etcd failed: reason withheld\n[+]shutdown ok\n";
        assert_eq!(report(&checks, names(&[])), (false, failed.to_owned()));
        let excluded = "[+]ping ok\n[+]etcd excluded: ok\n[+]shutdown ok\n";
        assert_eq!(report(&checks, names(&["etcd"])), (true, excluded.to_owned()));
        let unknown = format!("{excluded}warn: some health checks cannot be excluded: no matches for \"a\",\"b\"\n");
        assert_eq!(report(&checks, names(&["b", "etcd", "a"])), (true, unknown));
    }
}
