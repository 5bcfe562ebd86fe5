//! Request options, from the query string and, for deletions, the body.

use api::status::{Grouped, Status};
use apimachinery::{
    Object,
    validation::{Errors, Path, Value},
};
use jiff::Timestamp;
use serde::Deserialize;

use crate::{
    error::{Error, Result},
    request::query::Query,
};

/// Notes on an object that its deletion has begun, and when.
pub(crate) type Note = (fn(&mut Object, Timestamp), Timestamp);

/// The bytes a field manager's name may have.
const MANAGER: usize = 128;

/// How fields the schema does not know are treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum FieldValidation {
    /// They are dropped.
    Ignore,
    /// They are dropped, and the client is told.
    #[default]
    Warn,
    /// The request fails.
    Strict,
}

/// Options of create, update and patch.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriteOptions {
    /// Everything but the write itself.
    pub dry_run: bool,
    /// Who owns the fields that change.
    pub field_manager: String,
    /// What becomes of unknown fields.
    pub field_validation: FieldValidation,
    /// Take fields over from other managers; server-side apply alone may say so, either way.
    pub force: Option<bool>,
    /// The write renews a node's Lease, and need not be stored.
    pub heartbeat: bool,
}

impl WriteOptions {
    /// Reads the query; `kind` names the options in errors (`CreateOptions`, ...).
    pub(crate) fn parse(query: &Query, kind: &str) -> Result<Self> {
        let mut errors = Errors::default();
        let field_validation = match query.text("fieldValidation") {
            "" | "Warn" => FieldValidation::Warn,
            "Strict" => FieldValidation::Strict,
            "Ignore" => FieldValidation::Ignore,
            other => {
                errors.not_supported(&Path::Root.field("fieldValidation"), other, &["", "Ignore", "Strict", "Warn"]);
                FieldValidation::Warn
            }
        };
        check_dry_run(&Vec::from_iter(query.all("dryRun")), &mut errors);
        let field_manager = query.text("fieldManager");
        check_manager(field_manager, &mut errors);
        check(kind, &errors)?;

        Ok(Self {
            dry_run: query.is_dry_run(),
            field_manager: field_manager.to_owned(),
            field_validation,
            force: query.flag("force"),
            heartbeat: kind == "PatchOptions" && query.is_true("heartbeat"),
        })
    }
}

/// Which revision a list may or must be from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum VersionMatch {
    /// Not said.
    #[default]
    Unset,
    /// This very one.
    Exact,
    /// This or a later one.
    NotOlderThan,
}

/// Options of get, list, watch and deletecollection.
#[derive(Debug, Clone, Default)]
pub(crate) struct ListOptions {
    /// Labels to select by.
    pub label_selector: String,
    /// Fields to select by.
    pub field_selector: String,
    /// At most this many items; 0 is no limit.
    pub limit: usize,
    /// Where to go on.
    pub continue_token: String,
    /// The revision asked for.
    pub resource_version: String,
    /// How that revision is meant.
    pub version_match: VersionMatch,
    /// How long a watch lasts.
    pub timeout_seconds: Option<u64>,
    /// Whether a watch tells revisions without a change.
    pub bookmarks: bool,
    /// Whether a watch begins with what is there.
    pub send_initial_events: Option<bool>,
    /// What stands beside a table's cells.
    pub include_object: String,
}

impl ListOptions {
    /// Reads and checks the query.
    pub(crate) fn parse(query: &Query, watch: bool) -> Result<Self> {
        let options = Self {
            label_selector: query.text("labelSelector").to_owned(),
            field_selector: query.text("fieldSelector").to_owned(),
            limit: query.number("limit")?.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(0),
            continue_token: query.text("continue").to_owned(),
            resource_version: query.text("resourceVersion").to_owned(),
            version_match: match query.text("resourceVersionMatch") {
                "" => VersionMatch::Unset,
                "Exact" => VersionMatch::Exact,
                "NotOlderThan" => VersionMatch::NotOlderThan,
                other => return Err(unsupported_match(other)),
            },
            timeout_seconds: query.number("timeoutSeconds")?.and_then(|seconds| u64::try_from(seconds).ok()),
            bookmarks: query.is_true("allowWatchBookmarks"),
            send_initial_events: query.flag("sendInitialEvents"),
            include_object: query.text("includeObject").to_owned(),
        };
        options.check(watch)?;
        Ok(options)
    }

    /// Leaves the object of this name alone, if there is a name.
    pub(crate) fn only(&mut self, name: &str) {
        if !name.is_empty() {
            let comma = if self.field_selector.is_empty() { "" } else { "," };
            let name = name.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
            self.field_selector.insert_str(0, &format!("metadata.name={name}{comma}"));
        }
    }

    /// The revision asked for, where an empty text and 0 differ.
    pub(crate) fn revision(&self) -> Result<Option<i64>> {
        parse_revision(&self.resource_version)
    }

    /// The revision of a list's first page, unless a later one will do.
    pub(crate) fn exact_revision(&self) -> Result<Option<i64>> {
        let is_exact = match self.version_match {
            VersionMatch::Exact => true,
            VersionMatch::NotOlderThan => false,
            // Upstream's older meaning of a limited list at a revision.
            VersionMatch::Unset => self.limit > 0,
        };
        Ok(self.revision()?.filter(|revision| is_exact && *revision > 0))
    }

    fn check(&self, watch: bool) -> Result<()> {
        let matched = self.version_match != VersionMatch::Unset;
        let mut field = "resourceVersionMatch";
        let has_initial_events = self.send_initial_events.is_some();
        let why = if watch && has_initial_events && self.version_match != VersionMatch::NotOlderThan {
            "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"
        } else if watch && matched && !has_initial_events {
            "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"
        } else if !watch && has_initial_events {
            field = "sendInitialEvents";
            "sendInitialEvents is forbidden for list"
        } else if (matched || watch && matches!(&*self.resource_version, "" | "0")) && !self.continue_token.is_empty() {
            // A watch that begins with what there is has a match that need not be said.
            "resourceVersionMatch is forbidden when continue is provided"
        } else if !watch && matched && self.resource_version.is_empty() {
            "resourceVersionMatch is forbidden unless resourceVersion is provided"
        } else if self.version_match == VersionMatch::Exact && self.resource_version == "0" {
            "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\""
        } else {
            return Ok(());
        };

        let mut errors = Errors::default();
        errors.forbidden(&Path::Root.field(field), why);
        check("ListOptions", &errors)
    }
}

/// What becomes of the objects that a deleted object owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Propagation {
    /// They stay, without an owner.
    Orphan,
    /// They go afterwards.
    Background,
    /// They go first.
    Foreground,
}

/// Conditions a deletion depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Preconditions {
    /// The object's identity.
    pub uid: Option<String>,
    /// The object's revision.
    pub resource_version: Option<String>,
}

/// Options of a deletion.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeleteOptions {
    /// Everything but the deletion itself.
    pub dry_run: bool,
    /// Seconds the object has to end by itself.
    pub grace_period_seconds: Option<i64>,
    /// What the object has to be.
    pub preconditions: Preconditions,
    /// What becomes of the objects it owns; the kind's default if not said.
    pub propagation: Option<Propagation>,
    /// What is noted on the object when its deletion begins, for those who ask why, and the time of it.
    pub note: Option<Note>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DeleteBody {
    dry_run: Vec<String>,
    grace_period_seconds: Option<i64>,
    preconditions: Option<Preconditions>,
    propagation_policy: Option<String>,
    orphan_dependents: Option<bool>,
    ignore_store_read_error_with_cluster_breaking_potential: Option<bool>,
}

/// Kubernetes deletes only unreadable objects with this option, so it must not cause an ordinary deletion.
const UNSAFE_DELETION: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

impl DeleteOptions {
    /// Reads the query, or the body (as JSON) when there is one.
    pub(crate) fn parse(query: &Query, body: Option<&serde_json::Value>) -> Result<Self> {
        let body = match body {
            Some(json) => DeleteBody::deserialize(json)
                .map_err(|error| Error::from(Status::bad_request(format!("DeleteOptions: {error}"))))?,
            None => Self::from_query(query)?,
        };
        let mut errors = Errors::default();
        check_dry_run(&Vec::from_iter(body.dry_run.iter().map(String::as_str)), &mut errors);
        if body.ignore_store_read_error_with_cluster_breaking_potential == Some(true) {
            let detail = "is not supported; delete an unreadable object with etcdctl";
            errors.forbidden(&Path::Root.field(UNSAFE_DELETION), detail);
        }
        let dry_run = !body.dry_run.is_empty();
        let path = Path::Root.field("propagationPolicy");
        let propagation = match (body.propagation_policy.as_deref(), body.orphan_dependents) {
            (Some(policy), Some(_)) => {
                errors.invalid(&path, policy, "orphanDependents and deletionPropagation cannot be both set");
                None
            }
            (None, None) => None,
            (None, Some(true)) | (Some("Orphan"), None) => Some(Propagation::Orphan),
            (None, Some(false)) | (Some("Background"), None) => Some(Propagation::Background),
            (Some("Foreground"), None) => Some(Propagation::Foreground),
            (Some(other), None) => {
                errors.not_supported(&path, other, &["Foreground", "Background", "Orphan", "nil"]);
                None
            }
        };
        check("DeleteOptions", &errors)?;
        let preconditions = body.preconditions.unwrap_or_default();
        // Less than no time is as soon as possible.
        let grace_period_seconds = body.grace_period_seconds.map(|seconds| if seconds < 0 { 1 } else { seconds });
        Ok(Self { dry_run, grace_period_seconds, preconditions, propagation, note: None })
    }

    fn from_query(query: &Query) -> Result<DeleteBody> {
        let precondition = |key| query.get(key).filter(|value| !value.is_empty()).map(str::to_owned);
        Ok(DeleteBody {
            dry_run: query.all("dryRun").map(str::to_owned).collect(),
            grace_period_seconds: query.number("gracePeriodSeconds")?,
            preconditions: Some(Preconditions {
                uid: precondition("uid"),
                resource_version: precondition("resourceVersion"),
            }),
            propagation_policy: query.get("propagationPolicy").map(str::to_owned),
            orphan_dependents: query.flag("orphanDependents"),
            ignore_store_read_error_with_cluster_breaking_potential: query.flag(UNSAFE_DELETION),
        })
    }
}

/// A revision as text; empty means not said.
pub(crate) fn parse_revision(text: &str) -> Result<Option<i64>> {
    if text.is_empty() {
        return Ok(None);
    }
    let revision = text.parse::<i64>().ok().filter(|&revision| revision >= 0);
    revision.map(Some).ok_or_else(|| {
        Status::bad_request(format!(
            "resourceVersion: Invalid value: \"{text}\": strconv.ParseUint: parsing \"{text}\": invalid syntax"
        ))
        .into()
    })
}

/// The only thing that can be left out is everything that lasts.
fn check_dry_run(values: &[&str], errors: &mut Errors) {
    if values.iter().any(|value| *value != "All") {
        let quoted: Vec<String> = values.iter().map(|value| apimachinery::validation::quoted(value)).collect();
        let value = Value::text(format!("[{}]", quoted.join(",")));
        errors.not_supported(&Path::Root.field("dryRun"), value, &["All"]);
    }
}

fn check_manager(manager: &str, errors: &mut Errors) {
    let path = Path::Root.field("fieldManager");
    errors.check_length(&path, manager.len(), MANAGER);
    if manager.chars().any(char::is_control) {
        errors.invalid(&path, manager, "should only contain printable characters");
    }
}

fn check(kind: &str, errors: &Errors) -> Result<()> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(Grouped::new("meta.k8s.io", kind), "", errors).into())
}

fn unsupported_match(value: &str) -> Error {
    let mut errors = Errors::default();
    let supported = ["Exact", "NotOlderThan", ""];
    errors.not_supported(&Path::Root.field("resourceVersionMatch"), value, &supported);
    Status::invalid(Grouped::new("meta.k8s.io", "ListOptions"), "", &errors).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_and_their_match_fit_together() {
        let cases = [
            ("", false, true),
            ("resourceVersion=0&resourceVersionMatch=NotOlderThan", false, true),
            ("resourceVersion=5&resourceVersionMatch=Exact", false, true),
            ("resourceVersionMatch=Exact", false, false),
            ("resourceVersion=0&resourceVersionMatch=Exact", false, false),
            ("resourceVersion=5&resourceVersionMatch=Exact&continue=x", false, false),
            ("resourceVersion=5&resourceVersionMatch=Other", false, false),
            ("sendInitialEvents=true&resourceVersionMatch=NotOlderThan", true, true),
            ("sendInitialEvents=true", true, false),
            ("resourceVersion=5&resourceVersionMatch=NotOlderThan", true, false),
            ("continue=x", true, false),
            ("sendInitialEvents=true&resourceVersionMatch=NotOlderThan&continue=x", true, false),
            ("limit=x", false, false),
        ];
        for (query, watch, fine) in cases {
            assert_eq!(ListOptions::parse(&Query::parse(query).unwrap(), watch).is_ok(), fine, "{query}");
        }
        assert_eq!(
            ListOptions::parse(&Query::parse("resourceVersionMatch=Exact").unwrap(), false).unwrap_err().to_string(),
            "ListOptions.meta.k8s.io \"\" is invalid: resourceVersionMatch: Forbidden: resourceVersionMatch is \
             forbidden unless resourceVersion is provided"
        );
    }

    #[test]
    fn deletions_say_what_becomes_of_dependents() {
        let options =
            DeleteOptions::parse(&Query::parse("propagationPolicy=Foreground&gracePeriodSeconds=0").unwrap(), None)
                .unwrap();
        assert_eq!((options.propagation, options.grace_period_seconds), (Some(Propagation::Foreground), Some(0)));
        let body = serde_json::json!({"propagationPolicy": "Background", "preconditions": {"uid": "a"}});
        let options = DeleteOptions::parse(&Query::parse("").unwrap(), Some(&body)).unwrap();
        assert_eq!(options.propagation, Some(Propagation::Background));
        assert_eq!(options.preconditions.uid.as_deref(), Some("a"));
        let both = serde_json::json!({"propagationPolicy": "Orphan", "orphanDependents": true});
        assert!(DeleteOptions::parse(&Query::parse("").unwrap(), Some(&both)).is_err());
        assert!(DeleteOptions::parse(&Query::parse("dryRun=Some").unwrap(), None).is_err());
    }
}
