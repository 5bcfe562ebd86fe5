//! Version 2 of CEL's string extension except `format`, and `jsonpatch.escapeKey`. Indexes count code points.

use super::{collect, index_value};
use crate::cost::{self, TRAVERSAL, only, scaled};
use crate::{Context, Error, Estimate, Library, Operand, Type, Value, traversal_cost};

pub(super) fn declare(library: &mut Library) {
    const S: Type = Type::String;
    const I: Type = Type::Int;
    library.member("charAt", &[S, I], S, char_at);
    for params in [&[S, S][..], &[S, S, I]] {
        for (name, run) in [("indexOf", index_of as crate::Implementation), ("lastIndexOf", last_index_of)] {
            library
                .member(name, params, I, run)
                .cost(|_, a| a[0].as_str().map_or(0, |text| text.len() as u64 / 10))
                .estimate(|o| only(scaled(o[0].size, TRAVERSAL)));
        }
        library.member("split", params, Type::list(S), split).cost(cost::read_twice).estimate(|o| Estimate {
            cost: scaled(o[0].size, 2.0 * TRAVERSAL),
            size: Some(o.get(2).and_then(|limit| limit.integer).map_or(o[0].size, i64::cast_unsigned)),
        });
    }
    for params in [&[S, S, S][..], &[S, S, S, I]] {
        library.member("replace", params, S, replace).cost(cost::read_twice).estimate(estimate_replace);
    }
    for params in [&[S, I][..], &[S, I, I]] {
        cost::transforms(library.member("substring", params, S, substring));
    }
    for params in [&[Type::list(S)][..], &[Type::list(S), S]] {
        library.member("join", params, S, join).cost(|_, _| 0).estimate(estimate_join);
    }
    cost::transforms(library.member("lowerAscii", &[S], S, |cx, a| cx.string(&a[0].as_str()?.to_ascii_lowercase())));
    cost::transforms(library.member("upperAscii", &[S], S, |cx, a| cx.string(&a[0].as_str()?.to_ascii_uppercase())));
    cost::transforms(library.member("trim", &[S], S, |_, a| Ok(Value::String(a[0].as_str()?.trim()))));
    cost::transforms(library.global("jsonpatch.escapeKey", &[S], S, |cx, a| {
        cx.string(&a[0].as_str()?.replace('~', "~0").replace('/', "~1"))
    }));
    library.global("strings.quote", &[S], S, quote).cost(cost::read_once).estimate(|o| Estimate {
        cost: scaled(o[0].size, TRAVERSAL),
        size: Some(o[0].size.saturating_mul(2).saturating_add(2)),
    });
}

fn out_of_range(index: i64) -> Error {
    Error::new(format!("index out of range: {index}"))
}

/// The byte offset of a code point, or of the end.
fn offset(text: &str, index: i64) -> Option<usize> {
    let mut rest = text.chars();
    if let Some(before) = usize::try_from(index).ok()?.checked_sub(1) {
        rest.nth(before)?;
    }
    Some(text.len() - rest.as_str().len())
}

fn integer(arguments: &[Value<'_>], index: usize) -> Result<Option<i64>, Error> {
    arguments.get(index).map(|value| value.as_int()).transpose()
}

/// The optional last argument that limits a count. A negative one sets no limit.
fn limit(arguments: &[Value<'_>], index: usize) -> Result<usize, Error> {
    Ok(integer(arguments, index)?.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX))
}

fn char_at<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, index) = (arguments[0].as_str()?, arguments[1].as_int()?);
    cx.work(usize::try_from(index).unwrap_or(0).min(text.len()) / 2)?;
    let rest = &text[offset(text, index).ok_or_else(|| out_of_range(index))?..];
    Ok(Value::String(&rest[..rest.chars().next().map_or(0, char::len_utf8)]))
}

fn index_of<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, part, from) = (arguments[0].as_str()?, arguments[1].as_str()?, integer(arguments, 2)?.unwrap_or(0));
    cx.work(part.len() / 4)?;
    match from {
        _ if part.is_empty() => return Ok(Value::Int(from)),
        ..0 => return Err(out_of_range(from)),
        _ => {}
    }
    let found = offset(text, from).and_then(|start| Some(start + text[start..].find(part)?));
    Ok(index_value(found.map(|found| text[..found].chars().count())))
}

fn last_index_of<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, part) = (arguments[0].as_str()?, arguments[1].as_str()?);
    cx.work(part.len() / 4)?;
    let last_start = match integer(arguments, 2)? {
        Some(from) if part.is_empty() => return Ok(Value::Int(from)),
        Some(from @ ..0) => return Err(out_of_range(from)),
        Some(from) => offset(text, from).filter(|start| *start < text.len()),
        None => Some(text.len()),
    };
    let found = last_start.and_then(|start| text[..text.floor_char_boundary(start + part.len())].rfind(part));
    Ok(index_value(found.map(|found| text[..found].chars().count())))
}

fn substring<'a>(_: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, start, end) = (arguments[0].as_str()?, arguments[1].as_int()?, integer(arguments, 2)?);
    if let Some(end) = end.filter(|end| start > *end) {
        return Err(Error::new(format!("invalid substring range. start: {start}, end: {end}")));
    }
    let offset = |index: i64| offset(text, index).ok_or_else(|| out_of_range(index));
    Ok(Value::String(&text[offset(start)?..end.map_or(Ok(text.len()), offset)?]))
}

fn split<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, separator, limit) = (arguments[0].as_str()?, arguments[1].as_str()?, limit(arguments, 2)?);
    cx.work(separator.len() / 4)?;
    if !separator.is_empty() {
        return collect(cx, text.splitn(limit, separator).map(|part| Ok(Value::String(part))));
    }
    let parts = text.char_indices().take(limit).enumerate().map(|(index, (start, character))| {
        let end = if index + 1 == limit { text.len() } else { start + character.len_utf8() };
        Ok(Value::String(&text[start..end]))
    });
    collect(cx, parts)
}

fn replace<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, old, new) = (arguments[0].as_str()?, arguments[1].as_str()?, arguments[2].as_str()?);
    cx.work(old.len() / 4)?;
    let count = text.matches(old).take(limit(arguments, 3)?).count();
    let bytes = count.saturating_mul(new.len()).saturating_add(text.len() - count * old.len());
    cx.arena().check_room(bytes)?;
    cx.work(count * 2 + bytes / 64)?;
    cx.string(&text.replacen(old, new, count))
}

fn estimate_replace(operands: &[Operand]) -> Estimate {
    let (text, old, new) = (operands[0].size, operands[1].min_size, operands[2].size);
    let size = match old {
        0 => text.saturating_add(1).saturating_mul(new).saturating_add(text),
        _ if new <= old => text,
        _ => text.div_ceil(old).saturating_mul(new),
    };
    Estimate { cost: scaled(text, 2.0 * TRAVERSAL), size: Some(size) }
}

fn join<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let separator = arguments.get(1).map_or(Ok(""), |separator| separator.as_str())?;
    let mut joined = String::new();
    for (index, item) in arguments[0].as_list()?.iter(cx).enumerate() {
        let text = match item? {
            Value::String(text) => text,
            other => {
                let shown = other.to_text(cx).unwrap_or(other.type_name());
                return Err(Error::new(format!("join: invalid input: {shown}")));
            }
        };
        cx.work(2 + (separator.len() + text.len()) / 64)?;
        cx.arena().check_room(joined.len() + separator.len() + text.len())?;
        joined.push_str(if index == 0 { "" } else { separator });
        joined.push_str(text);
    }
    cx.charge(traversal_cost(joined.chars().count() as u64 * 2))?;
    cx.string(&joined)
}

fn estimate_join(operands: &[Operand]) -> Estimate {
    let list = &operands[0];
    let element = if matches!(list.ty, Type::List(_)) { list.element_size.unwrap_or(u64::MAX) } else { 0 };
    let separators = operands.get(1).map_or(0, |separator| separator.size.saturating_mul(list.size.saturating_sub(1)));
    let size = list.size.saturating_mul(element).saturating_add(separators);
    Estimate { cost: scaled(size, TRAVERSAL), size: Some(size) }
}

fn quote<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let mut quoted = String::from('"');
    for character in arguments[0].as_str()?.chars() {
        match character {
            '\x07'..='\r' => quoted.extend(['\\', char::from(b"abtnvfr"[character as usize - 7])]),
            '\\' | '"' => quoted.extend(['\\', character]),
            _ => quoted.push(character),
        }
    }
    quoted.push('"');
    cx.string(&quoted)
}
