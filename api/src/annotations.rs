//! Finds the annotations and labels in Kontiki's domains that would have no effect: misspelt, misplaced, or with a bad value.
//!
//! Admission turns each [`mistake`] into a warning, and `kontiki why` reports those of stored objects. Neither refuses an object,
//! because earlier releases accepted any key and a later one may know more. Every key is a row in `table`, from which
//! docs/reference/annotations.md is generated; a tidy test fails when the source has a name that the page lacks.

mod table;

use std::net::IpAddr;
use std::time::Duration;

use apimachinery::{duration, names::dns1123_label};

use table::{SET_BY_USERS, Setting, Value, WRITTEN_BY_KONTIKI};

const DOMAIN: &str = "kontiki.io";
/// A key outside our domains is taken for one of ours if so few characters differ.
const DOMAIN_EDITS_MAX: usize = 2;
/// Of one object's keys that mention Kontiki, callers check only so many, since each unknown one is compared with all known ones.
pub const CHECKED_MAX: usize = 32;

/// Where a key is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// Among the annotations of an object of this kind, or of a template for one.
    Annotations(&'a str),
    /// Among the labels of any object.
    Labels,
}

/// Whether a key is worth a call of [`mistake`]: it has the word "kontiki", or its domain has that with one typo before `.io`.
pub fn mentions_kontiki(key: &str) -> bool {
    // This runs for every key of every write. One typo leaves the word's start or its end intact, which rules out nearly all keys.
    let is_near = |word: &str| {
        (word.starts_with("kon") || word.ends_with("iki"))
            && word.len() <= 8
            && strsim::osa_distance(word, "kontiki") == 1
    };
    let word = || key.split_once('/')?.0.strip_suffix(".io")?.rsplit('.').next();
    key.contains("kontiki") || word().is_some_and(is_near)
}

/// Why a key or its value has no effect, and the fix. The text continues the key, as in `KEY is unknown`.
pub fn mistake(place: Place<'_>, key: &str, value: &str) -> Option<String> {
    let Some(setting) = SET_BY_USERS.iter().find(|setting| setting.key == key) else { return unknown(key) };
    match place {
        Place::Labels => Some("has no effect as a label: make it an annotation".to_owned()),
        Place::Annotations(kind) if !setting.applies_to(kind) => {
            Some(format!("has no effect here: put it {}", setting.home(kind)))
        }
        Place::Annotations(_) => {
            (!setting.value.admits(value)).then(|| format!("has a bad value: give {}", setting.value.describe()))
        }
    }
}

fn unknown(key: &str) -> Option<String> {
    if WRITTEN_BY_KONTIKI.iter().any(|(keys, ..)| keys.split(' ').any(|known| known == key)) {
        return None;
    }
    let (domain, name) = key.split_once('/')?;
    let is_ours = domain.strip_suffix(DOMAIN).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    // In our domains, a right name under the wrong domain is a good guess too.
    let edits = |known: &str| match known.split_once('/') {
        Some((own, known)) if is_ours => strsim::osa_distance(name, known) + usize::from(domain != own),
        _ => strsim::osa_distance(key, known),
    };
    let (edits, nearest) = SET_BY_USERS.iter().map(|setting| (edits(setting.key), setting.key)).min()?;
    let edits_max = if is_ours { DOMAIN_EDITS_MAX.max(name.len() / 2) } else { DOMAIN_EDITS_MAX };
    if edits <= edits_max {
        return Some(format!("is unknown and has no effect: did you mean {nearest}?"));
    }
    is_ours
        .then(|| "is unknown and has no effect: see docs/reference/annotations.md, or use your own domain".to_owned())
}

/// The path of the pod template in an object of this built-in kind.
pub fn pod_template(kind: &str) -> Option<&'static str> {
    match kind {
        "DaemonSet" | "Deployment" | "Job" | "ReplicaSet" | "ReplicationController" | "StatefulSet" => {
            Some("spec.template")
        }
        "CronJob" => Some("spec.jobTemplate.spec.template"),
        "PodTemplate" => Some("template"),
        _ => None,
    }
}

impl Setting {
    fn applies_to(&self, kind: &str) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }

    /// Where the annotation belongs, for somebody who has put it on an object of `kind`.
    fn home(&self, kind: &str) -> String {
        match pod_template(kind) {
            Some(template) if self.applies_to("Pod") => format!("in {template}.metadata.annotations"),
            _ if kind == "StatefulSet" && self.applies_to("PersistentVolumeClaim") => {
                "on its claims, or in spec.volumeClaimTemplates".to_owned()
            }
            _ => format!("on the {}", self.kinds.join(" or ")),
        }
    }
}

impl Value {
    fn admits(self, text: &str) -> bool {
        let mut list = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let seconds = || duration::parse(text.trim()).ok().as_ref().map(Duration::as_secs);
        match self {
            Self::Text(_) => true,
            Self::Boolean => matches!(text, "true" | "false"),
            Self::TrimmedBoolean => Self::Boolean.admits(text.trim()),
            // An empty value leaves the decision to the claim's class.
            Self::Interval | Self::Pause | Self::Count(_) if text.trim().is_empty() => true,
            Self::Interval => text.trim() == "off" || seconds().is_some_and(|seconds| seconds >= 60),
            Self::Pause => seconds().is_some_and(|seconds| (1..=3600).contains(&seconds)),
            Self::Count(least) => text.trim().parse().is_ok_and(|count: u32| (least..=10_000).contains(&count)),
            Self::Namespaces => list.all(|name| name == "*" || dns1123_label(name).is_empty()),
            Self::Addresses => list.all(|address| address.parse::<IpAddr>().is_ok()),
        }
    }

    fn describe(self) -> String {
        match self {
            Self::Text(what) => what.to_owned(),
            Self::Boolean | Self::TrimmedBoolean => "\"true\" or \"false\"".to_owned(),
            Self::Interval => "off, or at least a minute, like 30m, 6h or 1d".to_owned(),
            Self::Pause => "a time from 1s to 1h".to_owned(),
            Self::Count(least) => format!("a number from {least} to 10000"),
            Self::Namespaces => "namespaces separated by commas, or \"*\"".to_owned(),
            Self::Addresses => "IP addresses separated by commas".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests;
