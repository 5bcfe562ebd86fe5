//! The annotation `kontiki.io/acme-status` of an Ingress or a Gateway, which has a line for everything that is not settled.

use ::ingress::acme::{STATUS, StatusLine};
use ::ingress::translation::Metadata;
use serde_json::{Value, json};

use crate::meta::at_revision;

const LINE_CHARACTERS_MAX: usize = 800;

/// `REASON: MESSAGE`, on one line although the message may quote a user or the CA.
pub(crate) fn line(reason: &str, message: &str) -> String {
    StatusLine::format(reason, &one_line(message))
}

/// The message as its [`line()`] has it.
pub(crate) fn one_line(message: &str) -> String {
    let letters = message.chars().map(|letter| if letter.is_control() { ' ' } else { letter });
    letters.take(LINE_CHARACTERS_MAX).collect()
}

/// Whether the object has this line already.
pub(crate) fn has_line(metadata: &Metadata, line: &str) -> bool {
    metadata.annotations.get(STATUS).is_some_and(|old| old.lines().any(|known| known == line))
}

/// The merge patch that gives the object these lines, unless it has just those.
pub(crate) fn patch(metadata: &Metadata, lines: &[String]) -> Option<Value> {
    let new = Some(lines.join("\n")).filter(|text| !text.is_empty());
    (metadata.annotations.get(STATUS) != new.as_ref())
        .then(|| at_revision(json!({"metadata": {"annotations": {STATUS: new}}}), metadata.resource_version.as_deref()))
}
