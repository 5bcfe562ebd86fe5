//! A webhook's client config: a URL or a Service.

use apimachinery::{
    names,
    validation::{Errors, Path},
    view::{
        List, View as _,
        admissionregistration::v1::{ServiceReference, WebhookClientConfig},
    },
};

const FORM: &str = "; desired format: https://host[/path]";

/// Checks that a webhook can be reached in exactly one way.
pub(crate) fn check(config: WebhookClientConfig<'_>, path: &Path<'_>, errors: &mut Errors) {
    match (config.url(), config.service().present()) {
        (Some(url), None) => check_url(url, &path.field("url"), errors),
        (None, Some(service)) => check_service(service, &path.field("service"), errors),
        _ => errors.required(path, "exactly one of url or service is required"),
    }
}

fn check_url(url: &str, path: &Path<'_>, errors: &mut Errors) {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    if scheme != "https" {
        errors.invalid(path, scheme, format!("'https' is the only allowed URL scheme{FORM}"));
    }
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let authority = rest.split('/').next().unwrap_or("");
    let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
    if host.is_empty() || scheme.is_empty() {
        errors.invalid(path, "", format!("host must be specified{FORM}"));
    }
    let port = host.rsplit_once(':').filter(|_| !host.ends_with(']')).map_or("", |(_, port)| port);
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if url.contains(|c: char| c.is_ascii_control())
        || host.contains(' ')
        || !port.bytes().all(|byte| byte.is_ascii_digit())
        || !rest.split('%').skip(1).all(is_escape)
    {
        errors.required(path, format!("url must be a valid URL{FORM}"));
    }
    if let Some(user) = user {
        errors.invalid(path, user, "user information is not permitted in the URL");
    }
    if !fragment.is_empty() {
        errors.invalid(path, fragment, "fragments are not permitted in the URL");
    }
    if !query.is_empty() {
        errors.invalid(path, query, "query parameters are not permitted in the URL");
    }
}

fn check_service(service: ServiceReference<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_not_empty(&path.field("name"), service.name());
    errors.check_not_empty(&path.field("namespace"), service.namespace());
    let port = service.port().unwrap_or(0);
    let problems = names::port_number(port);
    if !problems.is_empty() {
        errors.invalid(&path.field("port"), port, format!("port is not valid: {}", problems.join(",")));
    }
    let text = service.path().unwrap_or_default();
    let path = path.field("path");
    match text {
        "" | "/" => return,
        "//" => return errors.invalid(&path, text, "segment[0] may not be empty"),
        _ => {}
    }
    if !text.starts_with('/') {
        errors.invalid(&path, text, "must start with a '/'");
    }
    // The first character counts as the slash that it should be.
    let mut rest = text.chars();
    rest.next();
    let segments = rest.as_str();
    for (index, segment) in segments.trim_suffix('/').split('/').enumerate() {
        if segment.is_empty() {
            errors.invalid(&path, text, format!("segment[{index}] may not be empty"));
            continue;
        }
        for problem in names::dns1123_subdomain(segment) {
            errors.invalid(&path, text, format!("segment[{index}]: {problem}"));
        }
    }
}

/// Checks the versions of the review that a webhook understands. One of them must be known to the server.
pub(crate) fn check_review_versions(versions: List<'_, &str>, if_empty: &str, path: &Path<'_>, errors: &mut Errors) {
    for (index, version) in versions.iter().enumerate() {
        if versions.iter().take(index).any(|before| before == version) {
            errors.invalid(&path.index(index), version, "duplicate version");
        } else {
            errors.check(&path.index(index), version, names::dns1035_label);
        }
    }

    if versions.is_empty() {
        errors.required(path, if_empty);
    } else if !versions.contains("v1") && !versions.contains("v1beta1") {
        errors.invalid(path, versions.shown(), "must include at least one of v1, v1beta1");
    }
}
