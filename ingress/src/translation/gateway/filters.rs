//! Translates the filters of a rule or a backend. Whatever cannot be honoured is an error; no filter is skipped.

use super::objects::{CorsFilter, Filter, HeaderFilter, MirrorFilter, ObjectRef, Pair, PathModifier, UrlFilter};
use crate::route_table::{Cors, HeaderChanges, PathChange, Redirect};
use crate::translation::checks::{self, quoted};

/// The proxy sets these itself; changing them could make a backend misread where a message ends.
const RESERVED_HEADERS: &[&str] = &["connection", "content-length", "host", "te", "transfer-encoding", "upgrade"];

const MIRRORS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Filters {
    pub(super) request_headers: HeaderChanges,
    pub(super) response_headers: HeaderChanges,
    pub(super) redirect: Option<Redirect>,
    pub(super) host: Option<String>,
    pub(super) path: Option<PathChange>,
    pub(super) cors: Option<Cors>,
}

/// Where filters are written.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Place {
    HttpRule,
    GrpcRule,
    Backend,
}

impl Filters {
    /// A mirror's settings are read by [`mirrors`].
    pub(super) fn read(filters: &[Filter], place: Place) -> Result<Self, String> {
        let mut read = Self::default();
        let mut seen: Vec<&str> = Vec::new();
        for filter in filters {
            let kind = filter.r#type.as_str();
            let missing = || format!("filter {kind} lacks its settings");
            match kind {
                "RequestHeaderModifier" => {
                    read.request_headers = headers(filter.request_header_modifier.as_ref().ok_or_else(missing)?)?;
                }
                "ResponseHeaderModifier" => {
                    read.response_headers = headers(filter.response_header_modifier.as_ref().ok_or_else(missing)?)?;
                }
                "RequestMirror" if place == Place::Backend => {
                    return Err(format!("filter {kind} is supported only on a rule"));
                }
                "RequestMirror" => continue,
                "RequestRedirect" | "URLRewrite" | "CORS" if place != Place::HttpRule => {
                    return Err(format!("filter {kind} is supported only on a rule of an HTTPRoute"));
                }
                "RequestRedirect" => {
                    read.redirect = Some(redirect(filter.request_redirect.as_ref().ok_or_else(missing)?)?)
                }
                "URLRewrite" => {
                    let rewrite = filter.url_rewrite.as_ref().ok_or_else(missing)?;
                    read.host = rewrite.hostname.as_deref().map(checks::host_name).transpose()?;
                    read.path = rewrite.path.as_ref().map(path_change).transpose()?;
                }
                "CORS" => read.cors = Some(cors(filter.cors.as_ref().ok_or_else(missing)?)?),
                _ => return Err(format!("filter {} is not supported", quoted(kind))),
            }
            if seen.contains(&kind) {
                return Err(format!("filter {kind} is repeated"));
            }
            seen.push(kind);
        }
        if seen.contains(&"RequestRedirect") && seen.contains(&"URLRewrite") {
            return Err("filters RequestRedirect and URLRewrite cannot be combined".to_owned());
        }
        Ok(read)
    }

    pub(super) fn replaces_prefix(&self) -> bool {
        let of_redirect = self.redirect.as_ref().and_then(|redirect| redirect.path.as_ref());
        matches!(self.path.as_ref().or(of_redirect), Some(PathChange::Prefix(_)))
    }
}

/// A mirror's backend, and the numerator and the denominator of its share.
type Mirror<'a> = (&'a ObjectRef, (u32, u32));

pub(super) fn mirrors(filters: &[Filter]) -> Result<Vec<Mirror<'_>>, String> {
    let mut mirrors = Vec::new();
    for filter in filters.iter().filter(|filter| filter.r#type == "RequestMirror") {
        let MirrorFilter { backend_ref, percent, fraction } =
            filter.request_mirror.as_ref().ok_or("filter RequestMirror lacks its settings")?;
        let (part, whole) = match (percent, fraction) {
            (Some(_), Some(_)) => return Err("a mirror cannot have both percent and fraction".to_owned()),
            (None, Some(fraction)) => (fraction.numerator, fraction.denominator.unwrap_or(100)),
            (percent, None) => (percent.unwrap_or(100), 100),
        };
        let share = u32::try_from(part).ok().zip(u32::try_from(whole).ok()).filter(|_| part <= whole && whole > 0);
        mirrors.push((backend_ref, share.ok_or("a mirror's share must be between none and all of the requests")?));
    }
    if mirrors.len() > MIRRORS_MAX {
        Err(format!("a rule can have at most {MIRRORS_MAX} mirrors"))
    } else {
        Ok(mirrors)
    }
}

fn headers(filter: &HeaderFilter) -> Result<HeaderChanges, String> {
    let name = |name: &String| {
        let name = checks::header_name(name)?;
        match name.as_str() {
            "host" => Err("header host cannot be modified: use a URLRewrite filter".to_owned()),
            reserved if RESERVED_HEADERS.contains(&reserved) => Err(format!("header {name} cannot be modified")),
            _ => Ok(name),
        }
    };
    let pair = |pair: &Pair| -> Result<(String, String), String> {
        Ok((name(&pair.name)?, checks::header_value(pair.value.as_deref().unwrap_or_default())?))
    };
    Ok(HeaderChanges {
        remove: filter.remove.iter().map(name).collect::<Result<_, _>>()?,
        set: filter.set.iter().map(pair).collect::<Result<_, _>>()?,
        add: filter.add.iter().map(pair).collect::<Result<_, _>>()?,
    })
}

fn redirect(filter: &UrlFilter) -> Result<Redirect, String> {
    let status =
        u16::try_from(filter.status_code.unwrap_or(302)).ok().filter(|code| matches!(code, 301..=303 | 307 | 308));
    let status = status.ok_or("a redirect's statusCode must be 301, 302, 303, 307 or 308")?;
    if filter.scheme.as_deref().is_some_and(|scheme| !matches!(scheme, "http" | "https")) {
        return Err("a redirect's scheme must be http or https".to_owned());
    }
    let port = |port: i64| {
        u16::try_from(port).ok().filter(|port| *port > 0).ok_or("a redirect's port must be between 1 and 65535")
    };
    Ok(Redirect {
        status,
        location: None,
        scheme: filter.scheme.clone(),
        host: filter.hostname.as_deref().map(checks::host_name).transpose()?,
        port: filter.port.map(port).transpose()?,
        path: filter.path.as_ref().map(path_change).transpose()?,
    })
}

fn path_change(modifier: &PathModifier) -> Result<PathChange, String> {
    let checked = |path: &str| checks::path(if path.is_empty() { "/" } else { path });
    match (modifier.r#type.as_str(), &modifier.replace_full_path, &modifier.replace_prefix_match) {
        ("ReplaceFullPath", Some(path), None) => Ok(PathChange::Full(checked(path)?)),
        ("ReplacePrefixMatch", None, Some(prefix)) => {
            Ok(PathChange::Prefix(checked(prefix)?.trim_end_matches('/').to_owned()))
        }
        _ => {
            Err("a path modifier needs the type ReplaceFullPath or ReplacePrefixMatch, and only that field".to_owned())
        }
    }
}

fn cors(filter: &CorsFilter) -> Result<Cors, String> {
    if filter.allow_credentials && filter.expose_headers.iter().any(|name| name == "*") {
        return Err("a CORS filter with allowCredentials cannot expose \"*\": list the headers".to_owned());
    }
    let origin = |origin: &String| match origin.as_str() {
        "*" if filter.allow_credentials => Ok("*://*".to_owned()),
        "http://*" | "https://*" => Ok(origin.clone()),
        // Browsers leave out the default port.
        _ => checks::origin(origin).map(|origin| {
            let default = if origin.starts_with("https:") { ":443" } else { ":80" };
            origin.trim_suffix(default).to_owned()
        }),
    };
    Ok(Cors {
        origins: filter.allow_origins.iter().map(origin).collect::<Result<_, _>>()?,
        methods: checks::header_value(&filter.allow_methods.join(", "))?,
        headers: checks::header_value(&filter.allow_headers.join(", "))?,
        expose: checks::header_value(&filter.expose_headers.join(", "))?,
        credentials: filter.allow_credentials,
        max_age: u32::try_from(filter.max_age.unwrap_or(5)).map_err(|_| "a CORS filter's maxAge is out of range")?,
    })
}
