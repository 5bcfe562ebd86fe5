//! The results of checks, as data and as text.

use anyhow::{Result, ensure};
use apimachinery::text::printable;
use serde::Serialize;

/// How a check ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// The check passed.
    Ok,
    /// The check could not be made.
    Skipped,
    /// It works, but needs attention.
    Warning,
    /// The check found a problem that must be fixed.
    Failed,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The check's name, which is also a row of the troubleshooting page.
    pub check: &'static str,
    /// The outcome.
    pub status: Level,
    /// What was found.
    pub message: String,
    /// Every warning and failure has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
    /// What is at fault, if the check covers several things.
    #[serde(skip)]
    pub subject: Option<String>,
}

impl Finding {
    /// A check that passed.
    pub fn ok(check: &'static str, message: impl Into<String>) -> Self {
        Self { check, status: Level::Ok, message: message.into(), fix: None, subject: None }
    }

    /// A check that could not be made.
    pub fn skipped(check: &'static str, message: impl Into<String>) -> Self {
        Self { check, status: Level::Skipped, message: message.into(), fix: None, subject: None }
    }

    /// A problem that needs attention, with its fix.
    pub fn warning(check: &'static str, message: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { check, status: Level::Warning, message: message.into(), fix: Some(fix.into()), subject: None }
    }

    /// A problem that must be fixed, with its fix.
    pub fn failed(check: &'static str, message: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { check, status: Level::Failed, message: message.into(), fix: Some(fix.into()), subject: None }
    }

    /// Names what is at fault.
    pub fn about(self, subject: String) -> Self {
        Self { subject: Some(subject), ..self }
    }

    /// One line, and another for the fix.
    fn text(&self) -> String {
        let status = match self.status {
            Level::Ok => "ok",
            Level::Skipped => "skipped",
            Level::Warning => "warning",
            Level::Failed => "FAILED",
        };
        let line = format!("{status:<9}{:<14}{}", self.check, printable(&self.message));
        match &self.fix {
            Some(fix) => format!("{line}\n{:<23}fix: {}", "", printable(fix)),
            None => line,
        }
    }

    /// Panics unless the status is `status` and the text contains all of `parts`.
    #[cfg(any(test, feature = "test-util"))]
    #[track_caller]
    pub fn assert(&self, status: Level, parts: &[&str]) {
        let text = self.text();
        assert!(self.status == status && parts.iter().all(|part| text.contains(part)), "{text}");
    }
}

/// The results of several checks.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Findings(pub Vec<Finding>);

impl Findings {
    /// Whether any check failed.
    pub fn failed(&self) -> bool {
        self.0.iter().any(|finding| finding.status == Level::Failed)
    }

    /// The warnings and failures with their fixes; empty if there are none.
    pub fn problems(&self) -> String {
        self.text(|status| matches!(status, Level::Warning | Level::Failed))
    }

    /// An error that lists the failures, if there are any.
    pub fn into_result(self) -> Result<()> {
        ensure!(!self.failed(), "a check of this machine failed:\n{}", self.text(|status| status == Level::Failed));
        Ok(())
    }

    /// The findings whose status is `wanted`.
    pub fn text(&self, wanted: impl Fn(Level) -> bool) -> String {
        let lines: Vec<String> = self.0.iter().filter(|finding| wanted(finding.status)).map(Finding::text).collect();
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_is_an_error_and_text_stays_text() {
        let mut findings = Findings(vec![Finding::ok("a", "fine"), Finding::warning("b", "\x1b[2J\nok", "mend it")]);
        assert_eq!(findings.problems(), "warning  b             \\u{1b}[2J\\nok\n                       fix: mend it");
        findings.clone().into_result().unwrap();
        findings.0.push(Finding::failed("c", "broken", "replace it"));
        let error = findings.into_result().unwrap_err().to_string();
        assert!(error.contains("fix: replace it") && !error.contains("mend it"), "{error}");
    }
}
