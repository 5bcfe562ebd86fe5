//! Patch bodies as JSON trees, with repeated keys reported.

use std::borrow::Cow;

use apimachinery::codec::json::{self, Problem, Scanner};
use serde_json::{Map, Value};

use super::Error;

/// Patches nest at most this deep; the deepest built-in type needs less than 30.
pub(super) const DEPTH_MAX: usize = 200;
/// As in the decoder: so many repeated keys are reported, each with so much of its text.
const PROBLEMS_MAX: usize = 100;
const KEY_BYTES: usize = 512;

pub(super) fn parse(bytes: &[u8], problems: &mut Vec<Problem>) -> Result<Value, Error> {
    let text = String::from_utf8_lossy(bytes);
    let mut reader = Reader { scan: Scanner::new(&text), path: vec![], problems };
    let value = reader.value().map_err(Error::Syntax)?;
    reader.scan.end().map_err(Error::Syntax)?;
    Ok(value)
}

struct Reader<'a, 'p> {
    scan: Scanner<'a>,
    path: Vec<Step<'a>>,
    problems: &'p mut Vec<Problem>,
}

enum Step<'a> {
    Key(Cow<'a, str>),
    Index(usize),
}

impl Reader<'_, '_> {
    fn path_text(&self) -> String {
        let text = |(at, step): (usize, &Step<'_>)| match step {
            Step::Key(key) => format!("{}{}", if at == 0 { "" } else { "." }, apimachinery::size::clip(key, KEY_BYTES)),
            Step::Index(index) => format!("[{index}]"),
        };
        self.path.iter().enumerate().map(text).collect()
    }

    fn value(&mut self) -> Result<Value, json::Error> {
        if self.path.len() > DEPTH_MAX {
            return Err(json::Error::TooDeep);
        }
        match self.scan.peek()? {
            b'{' => self.map(),
            b'[' => self.list(),
            b'"' => Ok(Value::String(self.scan.string()?.into_owned())),
            _ => {
                let text = self.scan.skip()?;
                serde_json::from_str(text).map_err(|error| json::Error::Text(error.to_string()))
            }
        }
    }

    fn map(&mut self) -> Result<Value, json::Error> {
        let mut map = Map::new();
        let mut more = self.scan.open(b'}')?;
        while more {
            let key = self.scan.key()?;
            self.path.push(Step::Key(key.clone()));
            let value = self.value()?;
            if map.insert(key.into_owned(), value).is_some() && self.problems.len() < PROBLEMS_MAX {
                self.problems.push(Problem::Duplicate(self.path_text()));
            }
            self.path.pop();
            more = self.scan.more(b'}')?;
        }
        Ok(Value::Object(map))
    }

    fn list(&mut self) -> Result<Value, json::Error> {
        let mut items = vec![];
        let mut more = self.scan.open(b']')?;
        while more {
            self.path.push(Step::Index(items.len()));
            items.push(self.value()?);
            self.path.pop();
            more = self.scan.more(b']')?;
        }
        Ok(Value::Array(items))
    }
}
