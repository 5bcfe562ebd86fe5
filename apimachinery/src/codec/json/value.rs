//! Reads the JSON of an object into a [`Value`].
//!
//! serde_json's own parser does not read all that the API accepts. It stops at 128 levels and at half of a surrogate pair, and it
//! gives one key a special meaning. This reader shares its lexer with the decoder, so the two agree.

use serde_json::{Map, Value};

use super::{Error, Scanner};

/// Enough levels for an object at the API's limit and for its `managedFields`, which lie a few levels deeper.
pub const VALUE_DEPTH: usize = 256;

/// Reads any well-formed JSON. Releases up to 0.3.0 stored free-form values deeper than [`VALUE_DEPTH`], and numbers beyond the
/// range of a float. These are read as null, so use [`to_exact_value`] for a value that is written back.
pub fn to_value(json: &[u8]) -> Result<Value, Error> {
    read(json, VALUE_DEPTH, |_| Ok(Value::Null))
}

/// Fails on a value that lies inside more than `levels` lists and maps, and on a number beyond the range of a float.
pub fn to_exact_value(json: &[u8], levels: usize) -> Result<Value, Error> {
    read(json, levels, Err)
}

/// Decides what becomes of a well-formed value that is beyond a limit.
type Excess = fn(Error) -> Result<Value, Error>;

fn read(json: &[u8], levels: usize, excess: Excess) -> Result<Value, Error> {
    let text = super::text(json);
    let mut reader = Reader { scan: Scanner::new(&text), levels, excess };
    let value = reader.value(0)?;
    reader.scan.end()?;
    Ok(value)
}

struct Reader<'a> {
    scan: Scanner<'a>,
    levels: usize,
    excess: Excess,
}

impl Reader<'_> {
    fn value(&mut self, depth: usize) -> Result<Value, Error> {
        if depth > self.levels {
            self.scan.pass()?;
            return (self.excess)(Error::TooDeep);
        }
        match self.scan.peek()? {
            b'{' => {
                let mut map = Map::new();
                let mut more = self.scan.open(b'}')?;
                while more {
                    let key = self.scan.key()?.into_owned();
                    map.insert(key, self.value(depth + 1)?);
                    more = self.scan.more(b'}')?;
                }
                Ok(Value::Object(map))
            }
            b'[' => {
                let mut items = Vec::new();
                let mut more = self.scan.open(b']')?;
                while more {
                    items.push(self.value(depth + 1)?);
                    more = self.scan.more(b']')?;
                }
                Ok(Value::Array(items))
            }
            b'"' => Ok(Value::String(self.scan.string()?.into_owned())),
            _ => {
                let scalar = self.scan.skip()?;
                let too_large = || Error::Value { found: format!("number {scalar:.32}"), expected: "float64".into() };
                serde_json::from_str(scalar).or_else(|_| (self.excess)(too_large()))
            }
        }
    }
}
