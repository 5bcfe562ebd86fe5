//! Validation of probes and lifecycle hooks.

use apimachinery::{
    validation::{Errors, Path},
    view::{
        View as _,
        core::v1::{HTTPGetAction, Lifecycle, LifecycleHandler, PodSpec, Probe, SleepAction},
    },
};

use super::{check_choice, check_listed, check_not_negative, check_port_or_name};

/// Checks a probe; `name` is its field.
pub(super) fn check(probe: Probe<'_>, name: &str, path: &Path<'_>, errors: &mut Errors) {
    check_handler(probe, path, errors);
    for (field, value) in [
        ("initialDelaySeconds", probe.initial_delay_seconds()),
        ("timeoutSeconds", probe.timeout_seconds()),
        ("periodSeconds", probe.period_seconds()),
        ("successThreshold", probe.success_threshold()),
        ("failureThreshold", probe.failure_threshold()),
    ] {
        check_not_negative(value, &path.field(field), errors);
    }
    let threshold = probe.success_threshold();
    if name != "readinessProbe" && !matches!(threshold, 0 | 1) {
        errors.invalid(&path.field("successThreshold"), threshold, "must be 1");
    }
    if let Some(seconds) = probe.termination_grace_period_seconds() {
        if name == "readinessProbe" {
            errors.invalid(
                &path.field("terminationGracePeriodSeconds"),
                seconds,
                "must not be set for readinessProbes",
            );
        } else if seconds <= 0 {
            errors.invalid(&path.field("terminationGracePeriodSeconds"), seconds, "must be greater than 0");
        }
    }
}

/// Checks the hooks of a container in a pod with this specification.
pub(super) fn check_lifecycle(lifecycle: Lifecycle<'_>, pod: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (field, handler) in [("postStart", lifecycle.post_start()), ("preStop", lifecycle.pre_stop())] {
        if let Some(handler) = handler.present() {
            check_handler(Probe::like(handler), &path.field(field), errors);
            if let Some(sleep) = handler.sleep().present() {
                check_sleep(sleep, pod, &path.field(field).field("sleep"), errors);
            }
        }
    }
    if let Some(signal) = lifecycle.stop_signal() {
        let signal_path = path.field("stopSignal");
        match pod.os().name() {
            "" => errors.forbidden(&signal_path, "may not be set for containers with empty `spec.os.name`"),
            "windows" => check_choice(signal, &["SIGKILL", "SIGTERM"], &signal_path, errors),
            _ => check_listed(*lifecycle, &[("stopSignal", lifecycle.stop_signal())], path, errors),
        }
    }
}

/// Who sleeps longer than the pod has time to end is killed asleep.
fn check_sleep(sleep: SleepAction<'_>, pod: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let seconds = sleep.seconds();
    let grace = pod.termination_grace_period_seconds().unwrap_or(0);
    if !(0..=grace).contains(&seconds) {
        let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        errors.invalid(path, seconds, detail);
    }
}

/// Exactly one handler must be given.
fn check_handler(holder: Probe<'_>, path: &Path<'_>, errors: &mut Errors) {
    let mut given = false;
    let handlers = [
        ("exec", *holder.exec()),
        ("httpGet", *holder.http_get()),
        ("tcpSocket", *holder.tcp_socket()),
        ("grpc", *holder.grpc()),
        ("sleep", *LifecycleHandler::like(holder).sleep()),
    ];
    for (name, _) in handlers.into_iter().filter(|(_, handler)| handler.is_set()) {
        let path = path.field(name);
        if given {
            errors.forbidden(&path, "may not specify more than 1 handler type");
            continue;
        }
        given = true;
        match name {
            "exec" if holder.exec().command().is_empty() => errors.required(&path.field("command"), ""),
            "httpGet" => check_http(holder.http_get(), &path, errors),
            "tcpSocket" => check_port_or_name(holder.tcp_socket().port(), &path.field("port"), errors),
            "grpc" => errors.check_port(&path.field("port"), holder.grpc().port()),
            _ => {}
        }
    }
    if !given {
        errors.required(path, "must specify a handler type");
    }
}

fn check_http(handler: HTTPGetAction<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_not_empty(&path.field("path"), handler.path());
    check_port_or_name(handler.port(), &path.field("port"), errors);
    check_choice(handler.scheme(), &["HTTP", "HTTPS"], &path.field("scheme"), errors);
    for header in handler.http_headers() {
        let name = header.name();
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if name.is_empty() || !name.bytes().all(allowed) {
            let detail = "a valid HTTP header must consist of alphanumeric characters or '-' (e.g. 'X-Header-Name', regex used for validation is '[-A-Za-z0-9]+')";
            errors.invalid(&path.field("httpHeaders"), name, detail);
        }
    }
}
