//! Compares the outcomes of a case on the two servers.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    case::{Case, Step},
    execute::{Change, Content, Outcome, Verdict},
    finding::{Class, Finding},
};

/// The result of one case.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    pub(crate) findings: Vec<Finding>,
    /// The verdict of each step that was compared.
    pub(crate) verdicts: Vec<Verdict>,
}

/// The comparison ends with the first step that has a new difference, or that only one server has carried out.
pub(crate) fn compare(case: &Case, ours: &[Outcome], theirs: &[Outcome]) -> Comparison {
    let mut comparison = Comparison::default();
    for (index, (ours, theirs)) in ours.iter().zip(theirs).enumerate() {
        let step = &case.steps[index];
        let differences = differences(step, ours, theirs);
        let findings = differences.into_iter().map(|(class, detail)| Finding::new(class, detail, case, index));

        // What was stored differently stays so in the later steps.
        let findings =
            findings.filter(|finding| comparison.findings.iter().all(|earlier| earlier.place() != finding.place()));

        // Further new differences in one step mostly have the same cause.
        let (new, known): (Vec<_>, Vec<_>) = findings.partition(Finding::is_new);
        comparison.findings.extend(known.into_iter().chain(new.into_iter().take(1)));
        comparison.verdicts.push(ours.verdict);
        let is_allowed_once = (ours.verdict == Verdict::Allowed) != (theirs.verdict == Verdict::Allowed);
        let is_deleting = |outcome: &Outcome| outcome.stored["metadata"]["deletionTimestamp"].is_string();
        // With other finalizers, an object that is being deleted can go on one side and stay on the other.
        let is_held_alike = ours.stored["metadata"]["finalizers"] == theirs.stored["metadata"]["finalizers"];
        let has_diverged = is_allowed_once && step.is_write() && !step.dry_run
            || is_deleting(ours) != is_deleting(theirs)
            || is_deleting(ours) && !is_held_alike;

        // A Binding can give a pod an invalid annotation. Kubernetes then refuses every update, whereas ours may keep it.
        let has_annotated = step.path.contains("binding") && ours.stored["metadata"]["annotations"].is_object();
        if has_diverged
            || has_annotated && case.subject.contains("/pods/")
            || comparison.findings.iter().any(Finding::is_new)
        {
            break;
        }
    }
    comparison
}

fn differences(step: &Step, ours: &Outcome, theirs: &Outcome) -> Vec<(Class, String)> {
    // If both refuse, it matters only that we get past an authorizer that stops the request in Kubernetes.
    if ours.verdict > theirs.verdict && (ours.verdict == Verdict::Allowed || matches!(theirs.code, 401 | 403)) {
        let is_update = matches!(step.method.as_str(), "PUT" | "PATCH");
        let note = match ours.change {
            _ if !is_update || theirs.verdict != Verdict::Refused => "",
            Change::None => " without a change",
            Change::OwnersOrFinalizers => " for owners or finalizers",
            Change::Other => "",
        };
        return refusal(Class::Laxer, &format!("{}{note}", ours.code), theirs);
    }
    if theirs.verdict == Verdict::Allowed && ours.verdict != Verdict::Allowed {
        return refusal(Class::Stricter, &theirs.code.to_string(), ours);
    }

    let mut stored = Vec::new();
    if ours.verdict == theirs.verdict {
        fields("", &ours.stored, &theirs.stored, &mut stored);
    }
    if !stored.is_empty() {
        return stored.into_iter().map(|detail| (Class::Stored, detail)).collect();
    }

    let mut revealed = Vec::new();
    match (&ours.content, &theirs.content) {
        (Content::Object(ours), Content::Object(theirs)) => fields("", ours, theirs, &mut revealed),
        (Content::Names(ours), Content::Names(theirs)) => {
            revealed.extend(ours.difference(theirs).map(|name| format!("only Kontiki lists {name}")));
            // A watch is cut off after a moment, so an object may be missing by chance.
            if !step.may_be_watch() {
                revealed.extend(theirs.difference(ours).map(|name| format!("only Kubernetes lists {name}")));
            }
            revealed.truncate(1);
        }
        (Content::Names(names), Content::Object(_)) if !names.is_empty() => {
            revealed.push("only Kontiki lists objects".to_owned())
        }
        (Content::Object(_), Content::Opaque) => revealed.push("only Kontiki returns the object".to_owned()),
        _ => {}
    }
    revealed.into_iter().map(|detail| (Class::Response, detail)).collect()
}

/// Each cause is a finding, so that a known one hides no other.
fn refusal(class: Class, laxer_code: &str, stricter: &Outcome) -> Vec<(Class, String)> {
    let Content::Causes(causes) = &stricter.content else { return Vec::new() };
    causes.iter().map(|cause| (class, format!("{laxer_code} against {} {cause}", stricter.code))).collect()
}

/// Describes each field in which the values differ. Go writes some empty fields and omits others, so those count as absent.
pub(crate) fn fields(path: &str, ours: &Value, theirs: &Value, found: &mut Vec<String>) {
    if ours == theirs || is_empty(ours) && is_empty(theirs) {
        return;
    }

    let is_map = |value: &Value| value.is_object() || value.is_null() && !path.is_empty();
    if is_map(ours) && is_map(theirs) {
        let names = [ours, theirs].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys());
        for name in BTreeSet::from_iter(names) {
            fields(&format!("{path}.{name}"), &ours[name], &theirs[name], found);
        }
    } else if let (Value::Array(ours), Value::Array(theirs)) = (ours, theirs)
        && ours.len() == theirs.len()
    {
        for (ours, theirs) in ours.iter().zip(theirs) {
            fields(&format!("{path}[]"), ours, theirs, found);
        }
    } else {
        found.push(format!("{path} is {:.200} against {:.200}", ours.to_string(), theirs.to_string()));
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn outcome(verdict: Verdict, content: Content, stored: Value) -> Outcome {
        Outcome {
            verdict,
            code: if verdict == Verdict::Allowed { 200 } else { 403 },
            content,
            stored,
            change: Change::Other,
        }
    }

    fn classes(ours: Outcome, theirs: Outcome) -> Vec<Class> {
        let case = Case { subject: "/api/v1/nodes/subject".to_owned(), steps: vec![Step::new("jane", "PUT", "/")] };
        compare(&case, &[ours], &[theirs]).findings.iter().map(|finding| finding.class).collect()
    }

    #[test]
    fn each_kind_of_difference_is_found() {
        let refused = |verdict| outcome(verdict, Content::Causes(vec!["no".to_owned()]), Value::Null);
        let stores = |stored| outcome(Verdict::Allowed, Content::Opaque, stored);
        let returns = |object| outcome(Verdict::Allowed, Content::Object(object), Value::Null);
        let lists = |name: &str| outcome(Verdict::Allowed, Content::Names([name.to_owned()].into()), Value::Null);

        assert_eq!(classes(stores(json!({})), refused(Verdict::Refused)), [Class::Laxer]);
        assert_eq!(classes(refused(Verdict::Refused), refused(Verdict::Denied)), [Class::Laxer]);
        assert_eq!(classes(refused(Verdict::Denied), stores(json!({}))), [Class::Stricter]);
        assert_eq!(classes(stores(json!({ "a": [1] })), stores(json!({ "a": [2] }))), [Class::Stored]);
        assert_eq!(classes(stores(Value::Null), stores(json!({ "a": 1 }))), [Class::Stored]);
        assert_eq!(classes(returns(json!({ "data": { "token": "t" } })), returns(json!({}))), [Class::Response]);
        assert_eq!(classes(lists("other/secret"), lists("mine/secret")), [Class::Response]);
    }

    #[test]
    fn equivalent_outcomes_are_no_finding() {
        let refused = |verdict, cause: &str| outcome(verdict, Content::Causes(vec![cause.to_owned()]), Value::Null);
        let stores = |stored| outcome(Verdict::Allowed, Content::Opaque, stored);

        assert_eq!(classes(refused(Verdict::Refused, "this"), refused(Verdict::Refused, "that")), []);
        assert_eq!(classes(refused(Verdict::Denied, "this"), refused(Verdict::Refused, "that")), []);
        assert_eq!(classes(stores(json!({ "a": 1, "b": { "c": "" } })), stores(json!({ "a": 1 }))), []);
    }
}
