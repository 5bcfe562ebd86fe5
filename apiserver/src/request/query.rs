//! A request's query string, decoded once. As in Kubernetes, the first value of a repeated parameter counts.

use api::status::Status;
use apimachinery::percent::decode;

use crate::error::Result;

/// The parameters in the order in which they were sent. One without a value has the empty text.
#[derive(Debug, Default)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Refuses a parameter that Kubernetes would skip, because it could be a selector or `dryRun`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut pairs = Vec::new();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decoded = decode(&key.replace('+', " ")).zip(decode(&value.replace('+', " ")));
            let Some(decoded) = decoded.filter(|_| !pair.contains(';')) else {
                let fix = "percent-encode it as UTF-8, with %25 for \"%\" and %3B for \";\"";
                return Err(Status::bad_request(format!("the query parameter {key:?} cannot be read: {fix}")).into());
            };
            pairs.push(decoded);
        }
        Ok(Self(pairs))
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// The values of a parameter that is a list.
    pub(crate) fn all(&self, wanted: &'static str) -> impl Iterator<Item = &str> {
        self.pairs().filter(move |(key, _)| *key == wanted).map(|(_, value)| value)
    }

    pub(crate) fn get(&self, key: &'static str) -> Option<&str> {
        self.all(key).next()
    }

    /// The value, or the empty text if the parameter is absent.
    pub(crate) fn text(&self, key: &'static str) -> &str {
        self.get(key).unwrap_or_default()
    }

    /// A boolean parameter. Every value but `false` and `0` is true, and so is a key alone.
    pub(crate) fn flag(&self, key: &'static str) -> Option<bool> {
        self.get(key).map(|value| !value.eq_ignore_ascii_case("false") && value != "0")
    }

    pub(crate) fn is_true(&self, key: &'static str) -> bool {
        self.flag(key) == Some(true)
    }

    pub(crate) fn number(&self, key: &'static str) -> Result<Option<i64>> {
        let Some(value) = self.get(key) else { return Ok(None) };
        let invalid = |_| Status::bad_request(format!("{key}: strconv.ParseInt: parsing \"{value}\": invalid syntax"));
        Ok(Some(value.parse().map_err(invalid)?))
    }

    /// Whether a write is to store nothing. The write's options refuse any other value of `dryRun`.
    pub(crate) fn is_dry_run(&self) -> bool {
        self.all("dryRun").any(|value| value == "All")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_value_reads_back() {
        for value in ["plain-1.2_3~", "a b+c&d=e%;", "ünï/\n\"'"] {
            let query = Query::parse(&format!("command={}", apimachinery::percent::encode(value))).unwrap();
            assert_eq!(query.text("command"), value);
        }
        assert_eq!(Query::parse("c%6Fmmand=a+b").unwrap().text("command"), "a b");
    }

    #[test]
    fn the_first_value_counts() {
        let query = Query::parse("watch=0&&watch=1&tty&limit=1&limit=x").unwrap();
        assert_eq!([query.flag("watch"), query.flag("tty"), query.flag("stdin")], [Some(false), Some(true), None]);
        assert_eq!(query.number("limit").unwrap(), Some(1));
    }

    #[test]
    fn an_unreadable_parameter_is_refused() {
        for text in ["a=1;dryRun=All", "a=%zz", "a=%", "a=%4", "a=%ff", "a=%é", "%zz=1"] {
            assert_eq!(Query::parse(text).unwrap_err().0.http_code(), 400, "{text}");
        }
        assert_eq!(decode("%+5"), None);
    }
}
