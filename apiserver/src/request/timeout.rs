//! The timeout of requests that are not long-running: one minute, or a shorter `?timeout=`.

use std::time::Duration;

use api::status::Status;

use crate::{
    error::{Error, Result},
    request::query::Query,
};

pub(crate) const LONGEST: Duration = Duration::from_secs(60);

/// The time the query allows. Zero, less than zero and too much all mean the usual time.
pub(crate) fn of(query: &Query) -> Result<Duration> {
    let text = query.text("timeout");
    if text.is_empty() {
        return Ok(LONGEST);
    }
    let nanos = apimachinery::time::parse_duration(text).ok_or_else(|| {
        let quoted = apimachinery::validation::quoted(text);
        Error::from(Status::bad_request(format!(
            "invalid timeout specified in the request URL - time: invalid duration {quoted}"
        )))
    })?;
    Ok(if nanos > 0 { Duration::from_nanos(nanos.unsigned_abs()).min(LONGEST) } else { LONGEST })
}

/// The answer to a request whose time is over.
pub(crate) fn exceeded() -> Error {
    Status::timeout("request did not complete within the allotted timeout", 0).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(query: &str) -> Result<Duration> {
        super::of(&Query::parse(query).unwrap())
    }

    #[test]
    fn times_are_read_as_go_writes_them() {
        for (text, expected) in [
            ("32s", Some(32_000)),
            ("0m30s", Some(30_000)),
            ("0.5m", Some(30_000)),
            ("200ms", Some(200)),
            ("0", Some(60_000)),
            ("-1s", Some(60_000)),
            ("1d", None),
            ("32", None),
            ("s", None),
            ("1x", None),
            ("1.2.3s", None),
        ] {
            assert_eq!(of(&format!("timeout={text}")).ok().map(|time| time.as_millis()), expected, "{text}");
        }
    }

    #[test]
    fn a_client_can_only_shorten_the_time() {
        for (query, expected) in
            [("", 60), ("timeout=", 60), ("limit=5&timeout=10s", 10), ("timeout=0s", 60), ("timeout=1h", 60)]
        {
            assert_eq!(of(query).unwrap().as_secs(), expected, "{query}");
        }
        let message = of("timeout=soon").unwrap_err().to_string();
        assert_eq!(message, "invalid timeout specified in the request URL - time: invalid duration \"soon\"");
    }
}
