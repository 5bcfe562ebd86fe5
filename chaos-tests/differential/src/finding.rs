//! A difference between the servers, and the list of those that have a reason.

use std::{fmt, sync::LazyLock};

use regex::Regex;
use serde::Deserialize;

use crate::case::Case;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Class {
    /// Kontiki allows or authorizes what Kubernetes does not.
    Laxer,
    /// A tenant has read or changed something outside its namespaces.
    Escape,
    /// The servers store different objects.
    Stored,
    /// Both allow the request, and respond with different objects.
    Response,
    /// Kontiki refuses what Kubernetes allows.
    Stricter,
}

#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) class: Class,
    /// The subject's resource, and what differs.
    pub(crate) detail: String,
    pub(crate) request: String,
    /// The index of the step that shows it.
    pub(crate) step: usize,
    /// Why it is accepted, if `known.yaml` lists it.
    pub(crate) reason: Option<&'static str>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    classes: Vec<Class>,
    #[serde(default)]
    detail: String,
    #[serde(default)]
    request: String,
    reason: String,
}

struct Known {
    classes: Vec<Class>,
    detail: Regex,
    request: Regex,
    reason: String,
}

/// It is read when needed, so a new entry needs no build.
static KNOWN: LazyLock<Vec<Known>> = LazyLock::new(|| {
    let file = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/data/known.yaml"));
    let entries: Vec<Entry> =
        serde_saphyr::from_str(&file.expect("known.yaml is committed")).expect("known.yaml is a list");
    let compile = |pattern: &str| Regex::new(pattern).expect("known.yaml has valid patterns");
    let known = entries.into_iter().map(|entry| Known {
        classes: entry.classes,
        detail: compile(&entry.detail),
        request: compile(&entry.request),
        reason: entry.reason,
    });
    known.collect()
});

/// What varies between two findings with one cause: quoted values, numbers, and the place of a pod template.
static PARTICULARS: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"\S+ ("\S*" )?is forbidden|: (Invalid|Unsupported) value.*?: |"(\\.|[^"])*"?|\[[^\]]*\]|\{.*\}|\b\d{1,2}\b|\d{4,}|(\.?spec\.)?(jobTemplate\.spec\.)?\.?template\.?"#).expect("the pattern is valid")
});

/// A response in YAML wraps its message.
static WHITESPACE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\s+").expect("the pattern is valid"));

impl Finding {
    pub(crate) fn new(class: Class, detail: String, case: &Case, step: usize) -> Self {
        let resource = case.subject.rsplit('/').nth(1).unwrap_or_default();
        let detail = format!("{resource}: {}", WHITESPACE.replace_all(&detail, " "));
        let request = case.steps[step].summary();

        let matches = |known: &&Known| {
            known.classes.contains(&class) && known.detail.is_match(&detail) && known.request.is_match(&request)
        };
        let reason = KNOWN.iter().find(matches).map(|known| known.reason.as_str());
        Self { class, detail, request, step, reason }
    }

    pub(crate) fn is_new(&self) -> bool {
        self.reason.is_none()
    }

    /// The field that differs, or the whole detail if the finding is about no field.
    pub(crate) fn place(&self) -> &str {
        let is_about_field = matches!(self.class, Class::Stored | Class::Response);
        self.detail.split_once(" is ").filter(|_| is_about_field).map_or(&self.detail, |(place, _)| place)
    }

    /// Findings with the same signature probably have the same cause.
    pub(crate) fn signature(&self) -> (Class, String) {
        // A missing route is always worded alike, so only the resource tells two of those apart.
        let (_, without_resource) = self.detail.split_once(": ").unwrap_or_default();
        let detail = if self.detail.contains("against 404") { &self.detail } else { without_resource };
        (self.class, PARTICULARS.replace_all(detail, "").chars().take(90).collect())
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A response may hold any bytes.
        let printable: String = self.detail.chars().filter(|letter| !letter.is_control()).take(500).collect();
        write!(formatter, "{:?} {printable}\n    {}", self.class, self.request)
    }
}
