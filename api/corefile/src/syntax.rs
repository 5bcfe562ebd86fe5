//! The syntax of a Corefile: lines of words, with quotes, comments, and blocks in braces.

use std::iter::Peekable;
use std::str::Chars;

/// A server block, a plugin in it, and its options.
const DEPTH_MAX: usize = 3;

/// A line, with the block that it opens.
#[derive(Debug, Default)]
pub(crate) struct Directive {
    pub(crate) line: usize,
    pub(crate) words: Vec<String>,
    pub(crate) block: Vec<Directive>,
}

impl Directive {
    pub(crate) fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }
}

struct Reader<'a> {
    text: Peekable<Chars<'a>>,
    line: usize,
}

/// The error has the line and what is wrong there.
pub(crate) fn read(text: &str) -> Result<Vec<Directive>, (usize, &'static str)> {
    let mut reader = Reader { text: text.chars().peekable(), line: 1 };
    reader.block(0).map_err(|why| (reader.line, why))
}

impl Reader<'_> {
    fn block(&mut self, depth: usize) -> Result<Vec<Directive>, &'static str> {
        let (mut all, mut is_open) = (Vec::<Directive>::new(), false);
        while let Some(first) = self.text.next() {
            let word = match first {
                '\n' => {
                    self.line += 1;
                    // A list of zones may go on after a comma.
                    is_open &= all.last().and_then(|last| last.words.last()).is_some_and(|word| word.ends_with(','));
                    continue;
                }
                '#' => {
                    while self.text.next_if(|next| *next != '\n').is_some() {}
                    continue;
                }
                _ if first.is_whitespace() => continue,
                '"' => self.quoted()?,
                _ => {
                    let rest = std::iter::from_fn(|| self.text.next_if(|next| !next.is_whitespace() && *next != '#'));
                    std::iter::once(first).chain(rest).collect()
                }
            };
            match (first, word.len(), all.last_mut()) {
                ('{', 1, _) if depth == DEPTH_MAX => return Err("the braces are nested too deeply"),
                ('{', 1, Some(last)) if last.block.is_empty() => {
                    (last.block, is_open) = (self.block(depth + 1)?, false)
                }
                ('{', 1, _) => return Err("a name is missing before the brace"),
                ('}', 1, _) if depth == 0 => {
                    return Err("this brace closes nothing; one that opens needs a space before it");
                }
                ('}', 1, _) => return Ok(all),
                (_, _, Some(last)) if is_open => last.words.push(word),
                _ => {
                    all.push(Directive { line: self.line, words: vec![word], block: Vec::new() });
                    is_open = true;
                }
            }
        }
        if depth == 0 { Ok(all) } else { Err("a closing brace is missing") }
    }

    /// Only a quote is escaped, so patterns keep their backslashes.
    fn quoted(&mut self) -> Result<String, &'static str> {
        let mut word = String::new();
        loop {
            match self.text.next().ok_or("a closing quote is missing")? {
                '"' => return Ok(word),
                '\\' => match self.text.next_if(|next| matches!(next, '"' | '\\')) {
                    Some('"') => word.push('"'),
                    next => word.extend(std::iter::once('\\').chain(next)),
                },
                other => {
                    self.line += usize::from(other == '\n');
                    word.push(other);
                }
            }
        }
    }
}
