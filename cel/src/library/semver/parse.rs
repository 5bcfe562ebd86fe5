//! Parses and orders semantic versions, with Kubernetes' errors.

use apimachinery::validation::quoted;

/// A version without its build metadata. The derived order is that of semver.org.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    /// Major, minor and patch.
    pub(super) numbers: [u64; 3],
    is_release: bool,
    pub(super) pre_release: Vec<Identifier>,
}

/// One part of a pre-release.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Identifier {
    Number(u64),
    Word(Box<str>),
}

impl Version {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("Version string empty".into());
        }
        let [major, minor, rest] = text.splitn(3, '.').collect::<Vec<_>>()[..] else {
            return Err("No Major.Minor.Patch elements found".into());
        };
        let (rest, build) = rest.split_once('+').map_or((rest, None), |(rest, build)| (rest, Some(build)));
        let (patch, pre) = rest.split_once('-').map_or((rest, None), |(patch, pre)| (patch, Some(pre)));
        let numbers = [number(major, "Major")?, number(minor, "Minor")?, number(patch, "Patch")?];
        let pre_release = pre.into_iter().flat_map(|pre| pre.split('.')).map(identifier).collect::<Result<_, _>>()?;
        match build.into_iter().flat_map(|build| build.split('.')).find(|part| part.is_empty() || !is_word(part)) {
            Some("") => Err("Build meta data is empty".into()),
            Some(part) => Err(format!("Invalid character(s) found in build meta data {}", quoted(part))),
            None => Ok(Self { numbers, is_release: pre.is_none(), pre_release }),
        }
    }

    /// Also accepts a leading `v`, leading zeros, and a missing minor or patch number.
    pub(super) fn parse_normalized(text: &str) -> Result<Self, String> {
        let without_zeros = |part: &str| match part.trim_start_matches('0') {
            _ if part.len() <= 1 => part.to_owned(),
            rest if rest.starts_with(|first: char| first.is_ascii_digit()) => rest.to_owned(),
            rest => format!("0{rest}"),
        };
        let mut parts: Vec<String> = text.trim_prefix('v').splitn(3, '.').map(without_zeros).collect();
        if parts.len() < 3 && parts.last().is_some_and(|last| last.contains(['+', '-'])) {
            return Err("short version cannot contain PreRelease/Build meta data".into());
        }
        parts.resize(3, "0".to_owned());
        Self::parse(&parts.join("."))
    }
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_word(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

fn has_leading_zero(text: &str) -> bool {
    text.len() > 1 && text.starts_with('0')
}

fn digits(text: &str) -> Result<u64, String> {
    let why = if text.is_empty() { "invalid syntax" } else { "value out of range" };
    text.parse().map_err(|_| format!("strconv.ParseUint: parsing {}: {why}", quoted(text)))
}

fn number(text: &str, name: &str) -> Result<u64, String> {
    if !is_digits(text) {
        return Err(format!("Invalid character(s) found in {} number {}", name.to_lowercase(), quoted(text)));
    }
    if has_leading_zero(text) {
        return Err(format!("{name} number must not contain leading zeroes {}", quoted(text)));
    }
    digits(text)
}

fn identifier(text: &str) -> Result<Identifier, String> {
    match text {
        "" => Err("Prerelease is empty".into()),
        _ if is_digits(text) && has_leading_zero(text) => {
            Err(format!("Numeric PreRelease version must not contain leading zeroes {}", quoted(text)))
        }
        _ if is_digits(text) => digits(text).map(Identifier::Number),
        _ if is_word(text) => Ok(Identifier::Word(text.into())),
        _ => Err(format!("Invalid character(s) found in prerelease {}", quoted(text))),
    }
}
