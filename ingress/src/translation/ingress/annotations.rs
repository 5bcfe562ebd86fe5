//! The annotations of an Ingress: those of ingress-nginx that are supported, and what happens to all others.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

pub(super) use self::authentication::{Authentication, Basic, Place};
use apimachinery::collect::CollectMap as _;

use super::foreign::{self, Meaning};
use crate::route_table::{Cors, PathChange, Protocol, Redirect, Timeouts};
use crate::translation::checks::{self, quoted};

mod authentication;

const NGINX: &str = "nginx.ingress.kubernetes.io/";
/// Names the namespaces that may add paths to the hosts of this Ingress.
pub(super) const SHARE: &str = "kontiki.io/share-hosts-with";
/// With an invalid value, ignoring one of these would expose something or send requests to the wrong place.
const ESSENTIAL_WORDS: &[&str] =
    &["source-range", "redirect", "rewrite", "regex", "protocol", "vhost", "canary", "auth-", "passthrough"];
/// The annotations that mean something beside `ssl-passthrough`, or that it makes true.
const PASSTHROUGH_WORDS: &[&str] =
    &["source-range", "ssl-redirect", "passthrough", "backend-protocol", "connect-timeout", "canary"];
const TIMEOUT_SECONDS_MAX: u64 = 365 * 24 * 3600;

/// What the annotations ask for.
#[derive(Default)]
pub(super) struct Options {
    /// Why the routes refuse requests, if they do.
    pub(super) refusals: Vec<String>,
    /// What has no effect.
    pub(super) ignored: Vec<String>,
    /// The size of the supported annotations, which every rule repeats.
    pub(super) bytes: usize,
    pub(super) rewrite: Option<PathChange>,
    pub(super) use_regex: bool,
    pub(super) ssl_redirect: bool,
    pub(super) force_ssl_redirect: bool,
    pub(super) redirect: Option<Redirect>,
    pub(super) app_root: Option<String>,
    pub(super) body_bytes_max: Option<u64>,
    pub(super) timeouts: Timeouts,
    pub(super) protocol: Option<Protocol>,
    pub(super) host: Option<String>,
    pub(super) forwarded_prefix: Option<String>,
    pub(super) allow_sources: Vec<String>,
    pub(super) deny_sources: Vec<String>,
    pub(super) authentication: Option<Rc<Authentication>>,
    pub(super) passthrough: bool,
    pub(super) cors: Option<Cors>,
    pub(super) canary: Option<Canary>,
    /// Namespaces, or `*` for all.
    pub(super) shares: BTreeSet<String>,
}

/// Which requests a canary Ingress takes from the main one.
#[derive(Default)]
pub(super) struct Canary {
    pub(super) weight: u32,
    pub(super) total: u32,
    pub(super) header: Option<String>,
    pub(super) header_value: Option<String>,
    pub(super) header_pattern: Option<String>,
    pub(super) cookie: Option<String>,
}

/// Hands out each annotation once; what is left in the end is unsupported.
struct Reader<'a> {
    unread: BTreeMap<&'a str, &'a str>,
    options: Options,
}

impl<'a> Reader<'a> {
    fn take<T>(&mut self, name: &str, parse: fn(&str) -> Result<T, String>) -> Option<T> {
        let value = self.unread.remove(name)?;
        self.options.bytes += value.len();
        parse(value.trim()).map_err(|why| self.invalid(name, &why)).ok()
    }

    fn invalid(&mut self, name: &str, why: &str) {
        let essential = ESSENTIAL_WORDS.iter().any(|word| name.contains(word));
        let list = if essential { &mut self.options.refusals } else { &mut self.options.ignored };
        list.push(format!("annotation {NGINX}{name}: {why}"));
    }

    fn flag(&mut self, name: &str) -> bool {
        self.take(name, boolean).unwrap_or(false)
    }

    fn routing(&mut self) {
        self.options.rewrite = self.take("rewrite-target", rewrite);
        self.options.use_regex = self.flag("use-regex");
        self.options.ssl_redirect = self.take("ssl-redirect", boolean).unwrap_or(true);
        self.options.force_ssl_redirect = self.flag("force-ssl-redirect");
        self.options.app_root = self.take("app-root", app_root);
        for (name, default) in [("permanent-redirect", 301), ("temporal-redirect", 302)] {
            if let Some(redirect) = self.take(name, redirect) {
                let status = self.take(&format!("{name}-code"), redirect_code).unwrap_or(default);
                self.options.redirect = Some(Redirect { status, ..redirect });
            }
        }
        let allowed = [self.take("whitelist-source-range", ranges), self.take("allowlist-source-range", ranges)];
        self.options.allow_sources = allowed.into_iter().flatten().next_back().unwrap_or_default();
        self.options.deny_sources = self.take("denylist-source-range", ranges).unwrap_or_default();
    }

    fn forwarding(&mut self) {
        self.options.body_bytes_max = self.take("proxy-body-size", size).filter(|bytes| *bytes > 0);
        self.options.timeouts.connect = self.take("proxy-connect-timeout", seconds);
        self.options.timeouts.idle =
            self.take("proxy-read-timeout", seconds).max(self.take("proxy-send-timeout", seconds));
        self.options.protocol = self.take("backend-protocol", protocol);
        self.options.host = self.take("upstream-vhost", authority);
        self.options.forwarded_prefix = self.take("x-forwarded-prefix", checks::path);
        // The proxy always behaves like this.
        for (name, value) in
            [("proxy-buffering", "off"), ("proxy-request-buffering", "off"), ("proxy-http-version", "1.1")]
        {
            if self.unread.get(name) == Some(&value) {
                self.unread.remove(name);
            }
        }
    }

    /// Returns the annotations about requests, which cannot be honoured with passthrough.
    fn passthrough(&mut self) -> Vec<(&'a str, &'a str)> {
        self.options.passthrough = self.unread.get("ssl-passthrough") != Some(&"") && self.flag("ssl-passthrough");
        let is_passthrough = self.options.passthrough;
        let is_moot = |name: &str| is_passthrough && !PASSTHROUGH_WORDS.iter().any(|word| name.contains(word));
        self.unread.extract_if(.., |name, _| is_moot(name)).collect()
    }

    fn cors(&mut self) {
        if !self.flag("enable-cors") {
            return;
        }
        let restricted = self.unread.contains_key("cors-allow-origin");
        let origins =
            self.take("cors-allow-origin", |text| list(text).map(checks::origin).collect::<Result<Vec<_>, _>>());
        let methods = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
        let headers = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,\
                       Authorization";
        self.options.cors = Some(Cors {
            // An invalid list allows no origin.
            origins: origins.unwrap_or_else(|| if restricted { Vec::new() } else { vec!["*".to_owned()] }),
            methods: self.take("cors-allow-methods", checks::header_value).unwrap_or_else(|| methods.to_owned()),
            headers: self.take("cors-allow-headers", checks::header_value).unwrap_or_else(|| headers.to_owned()),
            expose: self.take("cors-expose-headers", checks::header_value).unwrap_or_default(),
            credentials: !self.unread.contains_key("cors-allow-credentials") || self.flag("cors-allow-credentials"),
            max_age: self.take("cors-max-age", number).unwrap_or(1_728_000),
        });
    }

    fn canary(&mut self) {
        if !self.flag("canary") {
            return;
        }
        let canary = Canary {
            weight: self.take("canary-weight", number).unwrap_or(0),
            total: self.take("canary-weight-total", number).unwrap_or(100),
            header: self.take("canary-by-header", checks::header_name),
            header_value: self.take("canary-by-header-value", checks::header_value),
            header_pattern: self.take("canary-by-header-pattern", |pattern| checks::regex("", pattern, "")),
            cookie: self.take("canary-by-cookie", |name| checks::header_name(name).map(|_| name.to_owned())),
        };
        if canary.total == 0 || canary.weight > canary.total {
            self.invalid("canary-weight", "it must be between 0 and canary-weight-total, which must be above 0");
        }
        self.options.canary = Some(canary);
    }
}

impl Options {
    pub(super) fn is_canary(annotations: &BTreeMap<String, String>) -> bool {
        annotations.get(&format!("{NGINX}canary")).is_some_and(|value| boolean(value.trim()) == Ok(true))
    }

    pub(super) fn read(annotations: &BTreeMap<String, String>) -> Self {
        let nginx = annotations.iter().filter_map(|(key, value)| Some((key.strip_prefix(NGINX)?, value.as_str())));
        let mut reader = Reader { unread: nginx.collect_map(), options: Self::default() };
        let moot = reader.passthrough();
        reader.authentication();
        reader.routing();
        reader.forwarding();
        reader.cors();
        reader.canary();
        let Reader { unread, mut options } = reader;
        for (name, value) in moot {
            let key = format!("{NGINX}{name}");
            let is_essential = matches!(foreign::meaning(&key, value), Meaning::Restricts(_));
            let list = if is_essential { &mut options.refusals } else { &mut options.ignored };
            list.push(format!("annotation {key} cannot work with ssl-passthrough: remove one of them"));
        }
        for (key, value) in annotations {
            if key.strip_prefix(NGINX).is_none_or(|name| unread.contains_key(name)) {
                options.read_other(key, value);
            }
        }
        options
    }

    fn read_other(&mut self, key: &str, value: &str) {
        if key == SHARE {
            return self.read_shares(value);
        }
        let name = key.strip_prefix(NGINX).unwrap_or_default();
        let switch =
            [("cors-", "enable-cors"), ("canary-", "canary")].into_iter().find(|(start, _)| name.starts_with(start));
        match (foreign::meaning(key, value), switch) {
            (Meaning::None, _) => {}
            (Meaning::HttpsOnly, _) => self.force_ssl_redirect = true,
            (Meaning::Restricts(_), _) if self.authentication.is_none() && name.starts_with("auth-s") => {
                self.refusals.push(format!("annotation {key} needs a valid {NGINX}auth-url or auth-type"));
            }
            (Meaning::Restricts(why), _) => self.refusals.push(format!("annotation {key} {why}")),
            (Meaning::Unsupported, None) => self.ignored.push(format!("annotation {key} is not supported")),
            (Meaning::Unsupported, Some((_, switch))) => {
                self.ignored.push(format!("annotation {key} is unknown, or needs {NGINX}{switch}: \"true\""));
            }
        }
    }

    fn read_shares(&mut self, value: &str) {
        if self.canary.is_some() {
            return self.ignored.push(format!("annotation {SHARE} belongs on the main Ingress"));
        }
        for name in list(value) {
            if name == "*" || apimachinery::names::dns1123_label(name).is_empty() {
                self.shares.insert(name.to_owned());
            } else {
                self.ignored.push(format!("annotation {SHARE}: {} is neither a namespace nor \"*\"", quoted(name)));
            }
        }
    }
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn boolean(text: &str) -> Result<bool, String> {
    text.to_ascii_lowercase().parse().map_err(|_| format!("{} is neither \"true\" nor \"false\"", quoted(text)))
}

fn number(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| format!("{} is not a whole number", quoted(text)))
}

/// In milliseconds.
fn seconds(text: &str) -> Result<u64, String> {
    let seconds = text.trim_suffix('s').parse::<u64>().ok().filter(|seconds| *seconds > 0);
    let seconds = seconds.ok_or_else(|| format!("{} is not a number of seconds above 0", quoted(text)))?;
    Ok(seconds.min(TIMEOUT_SECONDS_MAX) * 1000)
}

fn size(text: &str) -> Result<u64, String> {
    let lower = text.to_ascii_lowercase();
    let with_unit = [('k', 1_u64 << 10), ('m', 1 << 20), ('g', 1 << 30)]
        .into_iter()
        .find_map(|(unit, factor)| Some((lower.strip_suffix(unit)?, factor)));
    let (digits, factor) = with_unit.unwrap_or((lower.as_str(), 1));
    let bytes = digits.parse::<u64>().ok().and_then(|count| count.checked_mul(factor));
    bytes.ok_or_else(|| format!("{} is not a size such as 512k, 8m or 1g", quoted(text)))
}

fn ranges(text: &str) -> Result<Vec<String>, String> {
    let ranges = list(text).map(checks::cidr).collect::<Result<Vec<_>, _>>()?;
    if ranges.is_empty() {
        Err("the list is empty: name a range, or remove the annotation".to_owned())
    } else {
        Ok(ranges)
    }
}

fn protocol(text: &str) -> Result<Protocol, String> {
    match text.to_ascii_uppercase().as_str() {
        "HTTP" => Ok(Protocol::Http1),
        "HTTPS" => Ok(Protocol::Http1Tls),
        "GRPC" => Ok(Protocol::Http2),
        "GRPCS" => Ok(Protocol::Http2Tls),
        _ => Err(format!("{} is not one of HTTP, HTTPS, GRPC and GRPCS", quoted(text))),
    }
}

fn authority(text: &str) -> Result<String, String> {
    if !text.contains(['$', '@']) && text.parse::<http::uri::Authority>().is_ok() {
        Ok(text.to_owned())
    } else {
        Err(format!("{} is not a host name", quoted(text)))
    }
}

fn app_root(text: &str) -> Result<String, String> {
    if text == "/" || text.starts_with("//") {
        return Err(format!("{} is not a path below \"/\"", quoted(text)));
    }
    checks::path_and_query(text)
}

/// Turns `$1` into `${1}`.
fn rewrite(text: &str) -> Result<PathChange, String> {
    checks::path_and_query(&if text.starts_with('$') { format!("/{text}") } else { text.to_owned() })?;
    if !text.contains(['$', '?']) {
        return Ok(PathChange::Full(text.to_owned()));
    }
    checks::few_variables(text)?;
    let mut pieces = text.split('$');
    let mut template = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.as_bytes() {
            [b'1'..=b'9', ..] => template.extend(["${", &piece[..1], "}", &piece[1..]]),
            [b'{', b'1'..=b'9', b'}', ..] => template.extend(["$", piece]),
            _ => return Err(format!("{} uses an nginx variable; only $1 to $9 are supported", quoted(text))),
        }
    }
    Ok(PathChange::Template(template))
}

fn redirect_code(text: &str) -> Result<u16, String> {
    let code = text.parse::<u16>().ok().filter(|code| matches!(code, 301..=303 | 307 | 308));
    code.ok_or_else(|| format!("{} is not one of 301, 302, 303, 307 and 308", quoted(text)))
}

fn redirect(text: &str) -> Result<Redirect, String> {
    let invalid = || format!("{} is not a URL, or a scheme and host followed by $request_uri", quoted(text));
    let origin = text.strip_suffix("$request_uri");
    let url = origin.unwrap_or(text);
    let uri: http::Uri = url.parse().map_err(|_| invalid())?;
    let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"));
    match (origin, scheme, uri.host()) {
        _ if url.contains('$') => Err(invalid()),
        (Some(_), Some(scheme), Some(host)) if uri.path() == "/" && uri.query().is_none() => Ok(Redirect {
            scheme: Some(scheme.to_owned()),
            host: Some(host.to_owned()),
            port: uri.port_u16(),
            ..Redirect::default()
        }),
        (None, ..) if scheme.is_some() || url.starts_with('/') => {
            Ok(Redirect { location: Some(checks::header_value(url)?), ..Redirect::default() })
        }
        _ => Err(invalid()),
    }
}
