//! The compiled regular expressions of the whole process, in bounded memory.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use apimachinery::structural::pattern_positions;
use regex::{Regex, RegexBuilder};

use crate::{Context, Error};

/// Limits on the compiled form. They are tried in turn, and each try counts its size as work.
const SIZES: [usize; 4] = [16 << 10, 128 << 10, 1 << 20, 10 << 20];
/// The states that one search of one pattern keeps.
const STATE_BYTES: usize = 128 << 10;
/// The cache is emptied when the limits of its patterns add up to more.
const CACHE_BYTES: usize = 96 << 20;

static CACHE: RwLock<Cache> = RwLock::new(Cache { patterns: BTreeMap::new(), bytes: 0 });

struct Cache {
    patterns: BTreeMap<Box<str>, Arc<Compiled>>,
    bytes: usize,
}

pub(super) struct Compiled {
    pub(super) regex: Regex,
    /// The most steps that a search takes for each byte.
    pub(super) positions: usize,
}

/// The compiled form of a pattern in Go's syntax.
pub(super) fn get(cx: &Context<'_, '_>, pattern: &str) -> Result<Arc<Compiled>, Error> {
    cx.work(4 + pattern.len() / 16)?;
    if let Some(known) = CACHE.read().unwrap_or_else(PoisonError::into_inner).patterns.get(pattern) {
        return Ok(known.clone());
    }
    let (regex, size) = compile(cx, pattern)?;
    let compiled = Arc::new(Compiled { regex, positions: pattern_positions(pattern).max(1) });
    let bytes = pattern.len() + size + STATE_BYTES;
    let mut cache = CACHE.write().unwrap_or_else(PoisonError::into_inner);
    if cache.bytes + bytes > CACHE_BYTES {
        *cache = Cache { patterns: BTreeMap::new(), bytes: 0 };
    }
    if cache.patterns.insert(pattern.into(), compiled.clone()).is_none() {
        cache.bytes += bytes;
    }
    Ok(compiled)
}

/// The regular expression, and the limit that it fits.
fn compile(cx: &Context<'_, '_>, pattern: &str) -> Result<(Regex, usize), Error> {
    // Unicode classes are large, and folding the case of one walks through all of it.
    let classes = pattern.matches("\\p").count() + pattern.matches("\\P").count();
    let folded = if pattern.contains("(?i") { pattern.matches(['[', '\\']).count() } else { 0 };
    let parsing = pattern.len() * 50 + classes * 20_000 + folded * 50_000;
    cx.work(parsing)?;
    let translated = super::syntax::translate(pattern).map_err(Error::new)?;
    for size in SIZES {
        cx.work(parsing + size / 2)?;
        match RegexBuilder::new(&translated).size_limit(size).dfa_size_limit(STATE_BYTES).octal(true).build() {
            Ok(regex) => return Ok((regex, size)),
            Err(regex::Error::CompiledTooBig(_)) => {}
            Err(error) => {
                let why = error.to_string();
                return Err(Error::new(format!("error parsing regexp: {}", why.lines().last().unwrap_or_default())));
            }
        }
    }
    Err(Error::new("error parsing regexp: expression too large: the limit is 10 MiB when compiled"))
}
