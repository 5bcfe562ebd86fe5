//! What the unsupported annotations of other Ingress controllers mean, above all those that keep a route private.

use crate::translation::checks::quoted;

/// The domains of Ingress controllers' annotations, with their subdomains.
const CONTROLLER_DOMAINS: &str = "\
    ingress.kubernetes.io ako.vmware.com bunkerweb.io f5.com getambassador.io haproxy-ingress.github.io haproxy.com \
    haproxy.org higress.io ingress.appscode.com ingress.bluemix.net ingress.cilium.io ingress.citrix.com \
    k8s.apisix.apache.org k8s.ngrok.com konghq.com nginx.com nginx.org projectcontour.io router.openshift.io";
/// These controllers serve a route only to their own users, whichever annotations it has.
const PRIVATE_DOMAINS: &str = "ingress.pomerium.io tailscale.com";
/// With one of these in its name, a controller's annotation restricts who may reach a route, or may do so.
const CONTROLLER_WORDS: &str = "\
    allow-vlans allowed-hosts appid auth block-methods conditions. deny frontend-ip http-allow-methods ingress.class \
    internal jwt listen-ports load-balancer-arn middlewares modsecurity oidc owasp passthrough plugin policies private \
    proxy-ssl-secret proxy-ssl-verify route-acl security-group snippet tls.options traffic-policy waf";
/// The same in any domain, since ingress-nginx can be given another prefix and new controllers copy its names.
const WORDS: &str = "\
    allow-list allowlist auth-secret auth-signin auth-tls auth-type auth-url basic-auth blacklist blocklist deny-list \
    denylist inbound-cidrs skipper-filter skipper-predicate skipper-routes source-range whitelist";
/// Annotations that restrict a route, but whose names do not say so.
const KEYS: &str = "\
    getambassador.io/config ingress.bluemix.net/alb-id k8s.ngrok.com/modules konghq.com/methods konghq.com/snis \
    kubernetes.io/ingress.regional-static-ip-name";
const PREFIXES: &str = "appprotect.f5.com/ konghq.com/headers.";

/// What an annotation would do with its own controller.
pub(super) enum Meaning {
    /// It is no Ingress controller's, or asks for what the proxy does anyway.
    None,
    /// The route is not served over HTTP.
    HttpsOnly,
    /// It may keep clients out, for this reason.
    Restricts(String),
    /// Anything else.
    Unsupported,
}

pub(super) fn meaning(key: &str, value: &str) -> Meaning {
    let (key, value) = (key.to_ascii_lowercase(), value.trim());
    match (key.as_str(), value) {
        ("traefik.ingress.kubernetes.io/router.entrypoints", _) => return entry_points(value, "web", "websecure"),
        ("traefik.ingress.kubernetes.io/frontend-entry-points" | "traefik.frontend.entrypoints", _) => {
            return entry_points(value, "http", "https");
        }
        ("traefik.ingress.kubernetes.io/router.tls", "true")
        | ("konghq.com/protocols", "https")
        | ("kubernetes.io/ingress.allow-http", "false") => return Meaning::HttpsOnly,
        ("alb.ingress.kubernetes.io/scheme" | "zalando.org/aws-load-balancer-scheme", _) => {
            return if value == "internet-facing" { Meaning::None } else { restriction() };
        }
        ("alb.ingress.kubernetes.io/listen-ports" | "nginx.org/listen-ports" | "nginx.org/listen-ports-ssl", _)
            if value.split(|letter: char| !letter.is_ascii_digit()).all(|port| matches!(port, "" | "80" | "443")) =>
        {
            return Meaning::Unsupported;
        }
        _ => {}
    }
    let Some((domain, name)) = key.split_once('/') else { return Meaning::None };
    let has = |words: &str| words.split(' ').any(|word| name.contains(word));
    let is_controllers = is_of_controller(&key);
    let restricts = has(WORDS)
        || (is_controllers && has(CONTROLLER_WORDS))
        || KEYS.split(' ').any(|known| known == key)
        || PREFIXES.split(' ').any(|prefix| key.starts_with(prefix));
    if is_under(domain, PRIVATE_DOMAINS) || (restricts && !matches!(value, "" | "false" | "off" | "none")) {
        restriction()
    } else if is_controllers {
        Meaning::Unsupported
    } else {
        Meaning::None
    }
}

/// Whether an annotation is in the domain of an Ingress controller.
pub(in crate::translation) fn is_of_controller(key: &str) -> bool {
    key.split_once('/').is_some_and(|(domain, _)| is_under(domain, CONTROLLER_DOMAINS))
}

fn is_under(domain: &str, domains: &str) -> bool {
    let mut rests = domains.split(' ').filter_map(|known| domain.strip_suffix(known));
    rests.any(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn restriction() -> Meaning {
    Meaning::Restricts("may protect the route, but is not supported".to_owned())
}

/// Traefik's entry points are listeners. Only the two that it has by default are known to be public.
fn entry_points(value: &str, http: &str, https: &str) -> Meaning {
    let names = || value.split(',').map(str::trim).filter(|name| !name.is_empty());
    match names().find(|name| ![http, https].contains(name)) {
        Some(name) => Meaning::Restricts(format!(
            "names the entry point {}, which may be private: write {http} or {https} to serve the route to everybody",
            quoted(name)
        )),
        None if names().next().is_some() && names().all(|name| name == https) => Meaning::HttpsOnly,
        None => Meaning::None,
    }
}
