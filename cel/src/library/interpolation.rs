//! `format` of CEL's string extension, in the version that Kubernetes has: numbers are written for the locale en-US.

use apimachinery::validation::quoted;

use crate::cost::{self, TRAVERSAL, only, scaled};
use crate::{Context, Error, ErrorKind, Library, Type, Value, limits};

/// The most digits after the decimal point. No double has more.
const PRECISION_MAX: usize = 1100;

pub(super) fn declare(library: &mut Library) {
    library
        .member("format", &[Type::String, Type::list(Type::Dyn)], Type::String, format)
        .cost(cost::read_once)
        .estimate(|o| only(scaled(o[0].size, TRAVERSAL)));
}

/// `%s`, `%.2f`.
#[derive(Clone, Copy)]
struct Clause {
    verb: char,
    precision: usize,
}

/// Takes the literal text before the next clause, and that clause, from the start of `rest`.
fn next<'t>(rest: &mut &'t str, index: usize, arguments: usize) -> Result<(&'t str, Option<Clause>), String> {
    let Some((literal, clause)) = rest.split_once('%') else { return Ok((std::mem::take(rest), None)) };
    if let Some(after) = clause.strip_prefix('%') {
        return Ok((&std::mem::replace(rest, after)[..=literal.len()], None));
    }
    if clause.is_empty() {
        return Err("unexpected end of string".into());
    }
    if index >= arguments {
        return Err(format!("index {index} out of range"));
    }
    let unparsed = |why: &str| format!("could not parse formatting clause: {why}");
    let (precision, clause) =
        precision(clause).map_err(|why| unparsed(&format!("error while parsing precision: {why}")))?;
    let verb = clause.chars().next().unwrap_or_default();
    if !"sdfebxXo".contains(verb) {
        return Err(unparsed(&format!("unrecognized formatting clause \"{verb}\"")));
    }
    *rest = &clause[1..];
    Ok((literal, Some(Clause { verb, precision })))
}

fn precision(clause: &str) -> Result<(usize, &str), String> {
    let Some(digits) = clause.strip_prefix('.') else { return Ok((6, clause)) };
    let end = digits.find(|c: char| !c.is_ascii_digit()).ok_or("could not find end of precision specifier")?;
    match digits[..end].parse() {
        Ok(precision @ ..=PRECISION_MAX) => Ok((precision, &digits[end..])),
        _ if end > 0 => Err(format!("the limit is {PRECISION_MAX} digits")),
        _ => Err("error while converting precision to integer: strconv.Atoi: parsing \"\": invalid syntax".into()),
    }
}

/// The error for an argument whose type does not fit its clause.
fn mismatch(verb: char, type_name: &str) -> String {
    let allowed = match verb {
        'd' => "decimal clause can only be used on integers",
        'f' => "fixed-point clause can only be used on doubles",
        'e' => "scientific clause can only be used on doubles",
        'b' => "only integers and bools can be formatted as binary",
        'x' | 'X' => "only integers, byte buffers, and strings can be formatted as hex",
        'o' => "octal clause can only be used on integers",
        _ => {
            "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps"
        }
    };
    format!("{allowed}, was given {type_name}")
}

/// Checks a literal format against the types of a list literal's elements. An error may name the element at fault.
pub(crate) fn check_format(mut format: &str, types: &[Type]) -> Result<(), (Option<usize>, String)> {
    let mut used = 0;
    while !format.is_empty() {
        let (_, clause) = next(&mut format, used, types.len()).map_err(|why| (None, why))?;
        let Some(Clause { verb, .. }) = clause else { continue };
        let (name, verbs) = match &types[used] {
            Type::Dyn | Type::Error | Type::Variable(_) | Type::Param(_) => ("dyn", "sdfebxXo"),
            Type::Int => ("int", "sdbxXo"),
            Type::Uint => ("uint", "sdbxXo"),
            Type::Double => ("double", "sfe"),
            Type::Bool => ("bool", "sb"),
            Type::String => ("string", "sfexX"),
            Type::Bytes => ("bytes", "sxX"),
            Type::Null => ("null_type", "s"),
            Type::Duration => ("google.protobuf.Duration", "s"),
            Type::Timestamp => ("google.protobuf.Timestamp", "s"),
            Type::List(_) => ("list", "s"),
            Type::Map(..) => ("map", "s"),
            Type::Type(_) => ("type", "s"),
            Type::Optional(_) => ("optional_type", ""),
            Type::Object(object) => (object.name(), ""),
            Type::Opaque(name) => (*name, ""),
        };
        if !verbs.contains(verb) {
            return Err((Some(used), format!("error during formatting: {}", mismatch(verb, name))));
        }
        used += 1;
    }
    if used < types.len() {
        let given = types.len();
        return Err((None, format!("too many arguments supplied to string.format (expected {used}, got {given})")));
    }
    Ok(())
}

fn format<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (mut rest, values) = (arguments[0].as_str()?, arguments[1].as_list()?);
    let (mut output, mut used) = (Output { cx, text: String::new() }, 0);
    while !rest.is_empty() {
        let (literal, clause) = next(&mut rest, used, values.len()).map_err(Error::new)?;
        output.push(literal)?;
        let Some(clause) = clause else { continue };
        output.clause(clause, values.get(cx, used)?).map_err(|error| match error.kind() {
            ErrorKind::Limit => error,
            _ => Error::new(format!("error during formatting: {error}")),
        })?;
        used += 1;
    }
    cx.string(&output.text)
}

/// The result so far.
struct Output<'a, 'c, 'x> {
    cx: &'x Context<'a, 'c>,
    text: String,
}

impl<'a> Output<'a, '_, '_> {
    fn push(&mut self, text: &str) -> Result<(), Error> {
        self.cx.work(4 + text.len() / 4)?;
        self.cx.arena().check_room(self.text.len() + text.len())?;
        self.text.push_str(text);
        Ok(())
    }

    fn clause(&mut self, clause: Clause, value: Value<'a>) -> Result<(), Error> {
        match (clause.verb, value) {
            ('s', Value::List(_) | Value::Map(_) | Value::Null) => self.element(value, 0),
            ('s', Value::Type(name)) => self.push(name),
            ('s', _) if !matches!(value, Value::Optional(_) | Value::Opaque(_)) => self.push(value.to_text(self.cx)?),
            ('d' | 'b' | 'o' | 'x' | 'X', Value::Int(number)) => self.push(&integer(clause.verb, number.into())),
            ('d' | 'b' | 'o' | 'x' | 'X', Value::Uint(number)) => self.push(&integer(clause.verb, number.into())),
            ('b', Value::Bool(value)) => self.push(if value { "1" } else { "0" }),
            ('x' | 'X', Value::String(text)) => self.hex(clause.verb, text.as_bytes()),
            ('x' | 'X', Value::Bytes(bytes)) => self.hex(clause.verb, bytes),
            ('f' | 'e', Value::Double(number)) => self.push(&double(clause, number)),
            ('f' | 'e', Value::String(word @ ("NaN" | "Infinity" | "-Infinity"))) => {
                self.push(&double(clause, word.parse().unwrap_or(f64::NAN)))
            }
            (verb, _) => Err(Error::new(mismatch(verb, value.type_name()))),
        }
    }

    fn hex(&mut self, verb: char, bytes: &[u8]) -> Result<(), Error> {
        let digits = if verb == 'x' { "0123456789abcdef" } else { "0123456789ABCDEF" };
        let mut nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(usize::from);
        nibbles.try_for_each(|nibble| self.push(&digits[nibble..=nibble]))
    }

    /// Writes a value as it appears within a list or a map.
    fn element(&mut self, value: Value<'a>, depth: usize) -> Result<(), Error> {
        match value {
            _ if depth > limits::VALUE_DEPTH => Err(Error::new("the value is nested too deeply")),
            Value::Null => self.push("null"),
            Value::Type(name) => self.push(name),
            Value::String(text) => self.push(&quoted(text)),
            Value::Bytes(_) => self.push(&format!("b{}", quoted(value.to_text(self.cx)?))),
            Value::Double(number) if number.is_nan() => self.push("\"NaN\""),
            Value::Double(f64::INFINITY) => self.push("\"+Inf\""),
            Value::Double(f64::NEG_INFINITY) => self.push("\"-Inf\""),
            Value::Double(number) => self.push(&format!("{number:.6}")),
            Value::Duration(_) => self.push(&format!("duration(\"{}\")", value.to_text(self.cx)?)),
            Value::Timestamp(_) => self.push(&format!("timestamp(\"{}\")", value.to_text(self.cx)?)),
            Value::Int(_) | Value::Uint(_) | Value::Bool(_) => self.push(value.to_text(self.cx)?),
            Value::List(list) => {
                self.push("[")?;
                for index in 0..list.len() {
                    self.push(if index == 0 { "" } else { ", " })?;
                    self.element(list.get(self.cx, index)?, depth + 1)?;
                }
                self.push("]")
            }
            Value::Map(map) => self.entries(map.entries(self.cx)?, depth + 1),
            _ => Err(Error::new(format!("no formatting function for {}", value.type_name()))),
        }
    }

    /// Writes a map in the order of its keys' texts.
    fn entries(&mut self, entries: Vec<(Value<'a>, Value<'a>)>, depth: usize) -> Result<(), Error> {
        let mut sorted = Vec::new();
        for (key, value) in entries {
            let mut text = Output { cx: self.cx, text: String::new() };
            text.element(key, depth)?;
            sorted.push((self.cx.arena().str(&text.text)?, value));
        }
        sorted.sort_by_key(|(key, _)| *key);
        self.push("{")?;
        for (index, (key, value)) in sorted.into_iter().enumerate() {
            [if index == 0 { "" } else { ", " }, key, ":"].into_iter().try_for_each(|part| self.push(part))?;
            self.element(value, depth)?;
        }
        self.push("}")
    }
}

fn integer(verb: char, number: i128) -> String {
    let (sign, magnitude) = (if number < 0 { "-" } else { "" }, number.unsigned_abs());
    match verb {
        'b' => format!("{sign}{magnitude:b}"),
        'o' => format!("{sign}{magnitude:o}"),
        'x' => format!("{sign}{magnitude:x}"),
        'X' => format!("{sign}{magnitude:X}"),
        _ => number.to_string(),
    }
}

/// `1,234.50` or `1.234500×10⁰³`.
fn double(Clause { verb, precision }: Clause, number: f64) -> String {
    const SUPERSCRIPTS: [char; 10] = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];
    let mut text = String::from(if number < 0.0 { "-" } else { "" });
    if !number.is_finite() {
        text.push_str(if number.is_nan() { "NaN" } else { "∞" });
        return if verb == 'e' { format!("{text:>precision$}") } else { text };
    }
    if verb == 'f' {
        let plain = format!("{:.precision$}", number.abs());
        let whole = plain.find('.').unwrap_or(plain.len());
        for (index, digit) in plain.char_indices() {
            text.extend((index > 0 && index < whole && (whole - index).is_multiple_of(3)).then_some(','));
            text.push(digit);
        }
        return text;
    }
    let plain = format!("{:.6e}", number.abs());
    let (mantissa, exponent) = plain.split_once('e').unwrap_or((&plain, "0"));
    text.extend([mantissa, "×10", if exponent.starts_with('-') { "⁻" } else { "" }]);
    let digits = format!("{:0>2}", exponent.trim_start_matches('-'));
    text.extend(digits.bytes().map(|digit| SUPERSCRIPTS[usize::from(digit - b'0')]));
    // Kubernetes reads the precision of this clause as a width.
    format!("{text:>precision$}")
}
