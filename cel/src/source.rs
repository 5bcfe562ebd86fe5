//! Problems at positions in the source, printed as cel-go prints them.

use crate::CompileError;

/// The most problems that are printed.
const PROBLEMS_MAX: usize = 100;
/// The longest line that is quoted.
const SNIPPET_BYTES_MAX: usize = 16_384;
/// Once a report is this long, further problems go without their line.
const REPORT_BYTES: usize = 64 << 10;

/// The problems found in one expression.
#[derive(Default)]
pub(crate) struct Problems {
    found: Vec<(usize, String)>,
    count: usize,
}

impl Problems {
    /// Records a problem at a byte offset.
    pub(crate) fn add(&mut self, offset: usize, message: String) {
        self.count += 1;
        if self.count <= PROBLEMS_MAX {
            self.found.push((offset, message));
        }
    }

    /// Fails if there is any problem.
    pub(crate) fn into_result(mut self, source: &str) -> Result<(), CompileError> {
        if self.found.is_empty() {
            return Ok(());
        }
        self.found.sort_by_key(|(offset, _)| *offset);
        let (mut lines, mut bytes) = (Vec::new(), 0);
        for (offset, message) in &self.found {
            let line = describe(source, *offset, message, bytes < REPORT_BYTES);
            bytes += line.len();
            lines.push(line);
        }
        if self.count > PROBLEMS_MAX {
            lines.push(format!("{} more errors were truncated", self.count - PROBLEMS_MAX));
        }
        Err(CompileError(lines.join("\n")))
    }
}

/// An error about the whole expression.
pub(crate) fn without_position(message: &str) -> CompileError {
    CompileError(format!("ERROR: <input>:-1:0: {message}"))
}

fn describe(source: &str, offset: usize, message: &str, quote: bool) -> String {
    let (before, after) = source.split_at(offset);
    let left = before.rsplit('\n').next().unwrap_or_default();
    let right = after.split('\n').next().unwrap_or_default();
    let (line, column) = (before.matches('\n').count() + 1, left.chars().count() + 1);
    let column = if source.is_empty() { 0 } else { column };
    let heading = format!("ERROR: <input>:{line}:{column}: {message}");
    if !quote || source.is_empty() || left.len() + right.len() > SNIPPET_BYTES_MAX {
        return heading;
    }
    let dots: String = left.chars().map(|char| if char.is_ascii() { '.' } else { '\u{ff0e}' }).collect();
    let caret = if right.chars().next().is_none_or(|char| char.is_ascii()) { '^' } else { '\u{ff3e}' };
    format!("{heading}\n | {}\n | {dots}{caret}", [left, right].concat().replace('\t', " "))
}
