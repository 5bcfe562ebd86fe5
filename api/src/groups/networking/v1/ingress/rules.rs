//! Validation of an Ingress's hosts, paths and backends.

use std::net::IpAddr;

use apimachinery::{
    names,
    validation::{Errors, Path},
    view::{
        List, View as _,
        networking::v1::{HTTPIngressPath, IngressBackend, IngressRule, IngressServiceBackend, IngressTLS},
    },
};

use crate::groups::networking::v1::{ingress_class::check_reference, ip_address::without_zeros};

/// Sequences by which a path could mean another one.
const BAD_SEQUENCES: [&str; 5] = ["//", "/./", "/../", "%2f", "%2F"];
const BAD_ENDS: [&str; 2] = ["/..", "/."];

pub(super) fn check_no_address(host: &str, path: &Path<'_>, errors: &mut Errors) {
    if host.parse::<IpAddr>().is_ok() || without_zeros(host).is_some() {
        errors.invalid(path, host, "must be a DNS name, not an IP address");
    }
}

fn check_host(host: &str, path: &Path<'_>, errors: &mut Errors) {
    let problems =
        if host.contains('*') { names::wildcard_dns1123_subdomain(host) } else { names::dns1123_subdomain(host) };
    errors.invalid_each(path, host, problems);
}

pub(super) fn check_tls(entries: List<'_, IngressTLS<'_>>, path: &Path<'_>, errors: &mut Errors) {
    for (path, entry) in path.items(entries) {
        for (path, host) in path.field("hosts").items(entry.hosts()) {
            check_host(host, &path, errors);
        }
        errors.check_unless_empty(&path.field("secretName"), entry.secret_name(), names::dns1123_subdomain);
    }
}

pub(super) fn check_rules(rules: List<'_, IngressRule<'_>>, path: &Path<'_>, errors: &mut Errors) {
    for (path, rule) in path.items(rules) {
        let host = rule.host();
        if !host.is_empty() {
            check_no_address(host, &path.field("host"), errors);
            check_host(host, &path.field("host"), errors);
        }
        let Some(http) = rule.http().present() else { continue };
        let path = path.field("http");
        let path = path.field("paths");
        let paths = http.paths();
        if paths.is_empty() {
            errors.required(&path, "");
        }
        for (path, entry) in path.items(paths) {
            check_path(entry, &path, errors);
        }
    }
}

fn check_path(entry: HTTPIngressPath<'_>, path: &Path<'_>, errors: &mut Errors) {
    let text = entry.path();
    let text_path = path.field("path");
    match entry.path_type() {
        None => return errors.required(&path.field("pathType"), "pathType must be specified"),
        Some("Exact" | "Prefix") => {
            if !text.starts_with('/') {
                errors.invalid(&text_path, text, "must be an absolute path");
            }
            for bad in BAD_SEQUENCES.iter().filter(|bad| text.contains(**bad)) {
                errors.invalid(&text_path, text, format!("must not contain '{bad}'"));
            }
            for bad in BAD_ENDS.iter().filter(|bad| text.ends_with(**bad)) {
                errors.invalid(&text_path, text, format!("cannot end with '{bad}'"));
            }
        }
        Some("ImplementationSpecific") => {
            if !text.is_empty() && !text.starts_with('/') {
                errors.invalid(&text_path, text, "must be an absolute path");
            }
        }
        Some(other) => {
            errors.not_supported(&path.field("pathType"), other, &["Exact", "ImplementationSpecific", "Prefix"]);
        }
    }
    match entry.backend().present() {
        Some(backend) => check_backend(backend, &path.field("backend"), errors),
        None => errors.invalid(&path.field("backend"), "", "resource or service backend is required"),
    }
}

pub(super) fn check_backend(backend: IngressBackend<'_>, path: &Path<'_>, errors: &mut Errors) {
    match (backend.resource().present(), backend.service().present()) {
        (Some(_), Some(_)) => errors.invalid(path, "", "cannot set both resource and service backends"),
        (Some(resource), None) => check_reference(resource, &path.field("resource"), errors),
        (None, Some(service)) => check_service(service, path, errors),
        (None, None) => errors.invalid(path, "", "resource or service backend is required"),
    }
}

fn check_service(service: IngressServiceBackend<'_>, backend: &Path<'_>, errors: &mut Errors) {
    let path = backend.field("service");
    let name = service.name();
    errors.check_required(&path.field("name"), name, names::dns1123_label);
    let path = path.field("port");
    match (service.port().name(), service.port().number()) {
        ("", 0) => errors.required(backend, "port name or number is required"),
        ("", number) => errors.check_port(&path.field("number"), number),
        (name, 0) => errors.check(&path.field("name"), name, names::port_name),
        _ => errors.invalid(backend, "", "cannot set both port name & port number"),
    }
}
