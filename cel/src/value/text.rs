//! Values as text.

use crate::{Context, Error, Value};

/// The most bytes of a string that an error quotes.
const QUOTED_BYTES_MAX: usize = 256;

impl<'a> Value<'a> {
    /// `string(value)`.
    pub fn to_text(self, cx: &Context<'a, '_>) -> Result<&'a str, Error> {
        let text = match self {
            Self::String(text) | Self::Type(text) => return Ok(text),
            Self::Bytes(bytes) => {
                return str::from_utf8(bytes)
                    .map_err(|_| Error::new("invalid UTF-8 in bytes, cannot convert to string"));
            }
            Self::Null => return Ok("null"),
            Self::Bool(value) => return Ok(if value { "true" } else { "false" }),
            Self::Int(value) => value.to_string(),
            Self::Uint(value) => value.to_string(),
            Self::Double(value) => shortest(value),
            Self::Duration(nanos) => {
                format!("{}s", (nanos / 1_000_000_000) as f64 + (nanos % 1_000_000_000) as f64 / 1e9)
            }
            Self::Timestamp(time) => time.to_string(),
            _ => return Err(self.conversion_error("string")),
        };
        cx.arena.str(&text)
    }

    /// A short text for an error message.
    pub(crate) fn describe(self, cx: &Context<'a, '_>) -> &'a str {
        match self {
            Self::Bytes(_) => self.type_name(),
            _ => self.to_text(cx).map_or(self.type_name(), |text| &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]),
        }
    }

    #[cold]
    pub(crate) fn conversion_error(self, to: &str) -> Error {
        Error::new(format!("type conversion error from '{}' to '{to}'", self.type_name()))
    }
}

/// A number as Go's `%g` prints it.
fn shortest(value: f64) -> String {
    let scientific = format!("{value:e}");
    match scientific.split_once('e').and_then(|(mantissa, exponent)| Some((mantissa, exponent.parse::<i32>().ok()?))) {
        Some((_, -4..6)) => value.to_string(),
        Some((mantissa, exponent)) => format!("{mantissa}e{exponent:+03}"),
        None if value.is_nan() => "NaN".to_owned(),
        None => if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned(),
    }
}
