//! The annotations for basic and external authentication.

use std::rc::Rc;

use super::{NGINX, Reader, list};
use crate::route_table::guard::{self, External, Variables};
use crate::translation::checks::{self, quoted};

/// About what a guard adds to a rule, beside the values of its annotations.
const GUARD_BYTES: usize = 512;
const COPIED_HEADERS_MAX: usize = 64;
/// An `auth-snippet` may set these, since the proxy does so anyway.
const SENT_HEADERS: &str = "\
    x-forwarded-method=$request_method x-forwarded-uri=$request_uri x-forwarded-host=$http_host x-forwarded-host=$host \
    x-forwarded-proto=$scheme x-forwarded-for=$remote_addr x-original-url=$scheme://$http_host$request_uri \
    x-original-uri=$request_uri x-original-method=$request_method x-scheme=$scheme";
const UNCOPIED_HEADERS: &[&str] = &["connection", "content-length", "host", "transfer-encoding", "upgrade"];

/// What a client must prove. With both kinds, it must pass both.
pub(crate) struct Authentication {
    pub(crate) basic: Option<Basic>,
    /// The guard lacks its Service.
    pub(crate) external: Option<(Place, External)>,
}

pub(crate) struct Basic {
    /// `NAME` or `NAMESPACE/NAME`.
    pub(crate) secret: String,
    /// Whether each key of the Secret is a user.
    pub(crate) is_map: bool,
    pub(crate) challenge: String,
}

/// Where `auth-url` leads.
pub(crate) enum Place {
    Service {
        namespace: Option<String>,
        name: String,
        port: u16,
        is_tls: bool,
    },
    /// A host of an Ingress; `None` is the route's own.
    Host(Option<String>),
}

impl Reader<'_> {
    pub(super) fn authentication(&mut self) {
        let (basic, external) = (self.basic(), self.external());
        if basic.is_some() || external.is_some() {
            self.options.bytes += GUARD_BYTES;
            self.options.authentication = Some(Rc::new(Authentication { basic, external }));
        }
    }

    /// Charts leave an annotation empty, or write one of these words, to switch it off.
    fn is_set(&self, name: &str) -> bool {
        self.unread.get(name).is_some_and(|value| !matches!(value.trim(), "" | "false" | "off" | "none"))
    }

    fn take_set<T>(&mut self, name: &str, parse: fn(&str) -> Result<T, String>) -> Option<T> {
        if self.is_set(name) { self.take(name, parse) } else { None }
    }

    fn basic(&mut self) -> Option<Basic> {
        let is_basic = self.take_set("auth-type", |text| match text {
            "basic" => Ok(()),
            _ => Err(format!("{} is not supported: use \"basic\"", quoted(text))),
        });
        is_basic?;
        if !self.is_set("auth-secret") {
            self.invalid("auth-type", &format!("name the Secret with the users in {NGINX}auth-secret"));
        }
        let is_map = self.take_set("auth-secret-type", |text| match text {
            "auth-file" | "auth-map" => Ok(text == "auth-map"),
            _ => Err(format!("{} is neither \"auth-file\" nor \"auth-map\"", quoted(text))),
        });
        let realm = self.take("auth-realm", checks::header_value).unwrap_or_default();
        let challenge = format!("Basic realm=\"{}\"", realm.replace('\\', "\\\\").replace('"', "\\\""));
        let secret = self.take_set("auth-secret", |text| Ok(text.to_owned()))?;
        Some(Basic { secret, is_map: is_map.unwrap_or(false), challenge })
    }

    fn external(&mut self) -> Option<(Place, External)> {
        if !self.is_set("auth-url") {
            return None;
        }
        let method = self.take_set("auth-method", method).unwrap_or_else(|| "GET".to_owned());
        let parameter = self.take_set("auth-signin-redirect-param", parameter).unwrap_or_else(|| "rd".to_owned());
        let sign_in = self.take_set("auth-signin", sign_in).map(|url| with_return(url, &parameter));
        let return_to = self.take_set("auth-request-redirect", template).unwrap_or_else(|| "$request_uri".to_owned());
        let headers = self.take_set("auth-response-headers", copied_headers).unwrap_or_default();
        let always_sets_cookies = self.flag("auth-always-set-cookie");
        self.take_set("auth-snippet", snippet);
        // These only save requests or connections.
        let is_tuning = |name: &&str| name.starts_with("auth-cache-") || name.starts_with("auth-keepalive");
        for name in self.unread.keys().copied().filter(is_tuning).collect::<Vec<_>>() {
            self.unread.remove(name);
            self.options.ignored.push(format!("annotation {NGINX}{name} is not supported"));
        }
        let (place, host, target) = self.take("auth-url", url)?;
        let guard =
            External { method, host, target, sign_in, return_to, headers, always_sets_cookies, ..External::default() };
        Some((place, guard))
    }
}

fn method(text: &str) -> Result<String, String> {
    let methods = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
    let known = methods.contains(&text).then(|| text.to_owned());
    known.ok_or_else(|| format!("{} is not one of {}", quoted(text), methods.join(", ")))
}

fn parameter(text: &str) -> Result<String, String> {
    let is_name = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    is_name.then(|| text.to_owned()).ok_or_else(|| format!("{} is not the name of a parameter", quoted(text)))
}

fn template(text: &str) -> Result<String, String> {
    checks::few_variables(text)?;
    guard::expand(text, &Variables::default()).map_err(|name| {
        format!(
            "the variable {} is not supported: use $scheme, $host, $http_host, $request_method, $request_uri or \
             $escaped_request_uri",
            quoted(name)
        )
    })?;
    checks::header_value(text)
}

fn sign_in(text: &str) -> Result<String, String> {
    if ["http://", "https://", "$scheme://", "$pass_access_scheme://", "/"].iter().any(|it| text.starts_with(it)) {
        template(text)
    } else {
        Err(format!("{} is neither a URL nor a path", quoted(text)))
    }
}

/// Adds the address to return to, unless the URL has that parameter.
fn with_return(url: String, parameter: &str) -> String {
    let query = url.split_once('?').map(|(_, query)| query);
    if query.is_some_and(|query| query.split('&').any(|pair| pair.split('=').next() == Some(parameter))) {
        return url;
    }
    let separator = if query.is_some() { '&' } else { '?' };
    format!("{url}{separator}{parameter}=$scheme://$http_host$escaped_request_uri")
}

fn copied_headers(text: &str) -> Result<Vec<String>, String> {
    let mut names = list(text).map(checks::header_name).collect::<Result<Vec<_>, _>>()?;
    names.sort();
    names.dedup();
    match names.iter().find(|name| UNCOPIED_HEADERS.contains(&name.as_str())) {
        Some(name) => Err(format!("the header {name} cannot be copied: remove it")),
        None if names.len() > COPIED_HEADERS_MAX => Err(format!("name at most {COPIED_HEADERS_MAX} headers")),
        None => Ok(names),
    }
}

fn snippet(text: &str) -> Result<(), String> {
    let is_redundant = |statement: &str| match statement.split_whitespace().collect::<Vec<_>>()[..] {
        ["proxy_set_header", name, value] => {
            SENT_HEADERS.split(' ').any(|sent| sent.eq_ignore_ascii_case(&format!("{name}={value}")))
        }
        ref words => words.is_empty(),
    };
    match text.split(';').find(|statement| !is_redundant(statement)) {
        Some(statement) => Err(format!("{} is not supported: remove it", quoted(statement.trim()))),
        None => Ok(()),
    }
}

/// The place, the `Host` header and the target. No variable but the host is allowed, so a client chooses none of them.
fn url(text: &str) -> Result<(Place, Option<String>, String), String> {
    let invalid = || format!("{} is not a URL whose only variable is $host", quoted(text));
    let (scheme, rest) = text.split_once("://").ok_or_else(invalid)?;
    let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let target = checks::path_and_query(&format!("/{}", target.trim_prefix('/')))?;
    if target.contains('$') || !matches!(scheme, "http" | "https" | "$scheme") {
        return Err(invalid());
    }
    if matches!(authority, "$host" | "$http_host" | "$best_http_host") {
        return Ok((Place::Host(None), None, target));
    }
    let (host, port) = match authority.split_once(':') {
        Some((host, port)) => (host, port.parse().map_err(|_| invalid())?),
        None => (authority, if scheme == "https" { 443 } else { 80 }),
    };
    let host = checks::host_name(host.trim_end_matches('.')).map_err(|_| invalid())?;
    let service = |namespace: Option<&str>, name: &str| {
        let (namespace, name) = (namespace.map(str::to_owned), name.to_owned());
        Place::Service { namespace, name, port, is_tls: scheme == "https" }
    };
    let place = match host.split('.').collect::<Vec<_>>()[..] {
        [name] => service(None, name),
        [name, namespace, "svc"] | [name, namespace, "svc", "cluster", "local"] => service(Some(namespace), name),
        _ if matches!(port, 80 | 443) => Place::Host(Some(host.clone())),
        _ => return Err(format!("{} is no Service: write NAME.NAMESPACE.svc:PORT", quoted(authority))),
    };
    Ok((place, Some(authority.to_owned()), target))
}
