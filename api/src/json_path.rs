//! The subset of JSONPath that CRDs use: fields, indexes and filters by value or range, as in
//! `.status.conditions[?(@.type=="Ready")].status`.

use std::{borrow::Cow, cmp::Ordering};

use apimachinery::{object::Object, value::Node};

/// The longest path. Filters nest, and reading them recurses.
pub(crate) const BYTES_MAX: usize = 1024;

/// A path.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath {
    steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(Box<str>),
    /// An element; negative numbers count from the end.
    Element(i64),
    /// The elements from one up to another; negative numbers count from the end.
    Range(Option<i64>, Option<i64>),
    /// Every element, or every value of a map.
    All,
    /// The elements whose field at a path compares so with a value.
    Where(Vec<Step>, Comparison, Node),
    /// The elements that have something at a path.
    Having(Vec<Step>),
    /// The value itself and everything below it, the outer before the inner.
    Below,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Comparison {
    Equal,
    Different,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

/// Longer ones before those they begin with.
const COMPARISONS: [(&str, Comparison); 6] = [
    ("==", Comparison::Equal),
    ("!=", Comparison::Different),
    ("<=", Comparison::AtMost),
    (">=", Comparison::AtLeast),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

impl Comparison {
    /// Values of two types are different, and none of them is greater.
    fn holds(self, found: &Node, wanted: &Node) -> bool {
        let order = || match (found, wanted) {
            (Node::Str(found), Node::Str(wanted)) => Some(found.cmp(wanted)),
            (Node::Int(found), Node::Int(wanted)) => Some(found.cmp(wanted)),
            (Node::Float(found), Node::Float(wanted)) => found.partial_cmp(wanted),
            _ => None,
        };
        match self {
            Self::Equal => found == wanted,
            Self::Different => found != wanted,
            Self::Less => order().is_some_and(Ordering::is_lt),
            Self::AtMost => order().is_some_and(Ordering::is_le),
            Self::Greater => order().is_some_and(Ordering::is_gt),
            Self::AtLeast => order().is_some_and(Ordering::is_ge),
        }
    }
}

impl JsonPath {
    /// Reads a path, which begins with a dot. `Err` says what is wrong with it.
    pub fn parse(text: &str) -> Result<Self, String> {
        if !text.starts_with('.') {
            return Err("must begin with a dot".to_owned());
        }
        if text.len() > BYTES_MAX {
            return Err(format!("may not be more than {BYTES_MAX} bytes"));
        }
        let mut reader = Reader { rest: text, looks_below: false };
        let steps = reader.steps("")?;
        match steps.is_empty() || !reader.rest.is_empty() {
            true => Err(format!("cannot read {:?}", reader.rest)),
            false => Ok(Self { steps }),
        }
    }

    /// The first value that the path leads to.
    pub fn first<'o>(&self, object: &'o Object) -> Option<Cow<'o, Node>> {
        from_top(object, &self.steps)
    }
}

fn from_top<'o>(object: &'o Object, steps: &[Step]) -> Option<Cow<'o, Node>> {
    let (first, rest) = steps.split_first()?;
    let owned = |text: &str| rest.is_empty().then(|| Cow::Owned(Node::Str(text.into())));
    match first {
        Step::Field(name) if **name == *"apiVersion" => owned(&object.api_version),
        Step::Field(name) if **name == *"kind" => owned(&object.kind),
        Step::Field(name) => walk(object.body.member(name)?, rest).map(Cow::Borrowed),
        Step::Below => from_top(object, rest)
            .or_else(|| object.body.iter().find_map(|(_, value)| walk(value, steps)).map(Cow::Borrowed)),
        _ => None,
    }
}

/// The first value at the end of `steps`.
fn walk<'n>(node: &'n Node, steps: &[Step]) -> Option<&'n Node> {
    let Some((step, rest)) = steps.split_first() else { return Some(node) };
    match step {
        Step::Field(name) => walk(node.get(name)?, rest),
        Step::Element(index) => {
            let items = node.items();
            let from_end = usize::try_from(index.unsigned_abs()).ok()?;
            let at = if *index < 0 { items.len().checked_sub(from_end)? } else { from_end };
            walk(items.get(at)?, rest)
        }
        Step::Range(first, end) => {
            let items = node.items();
            let at = |bound: i64| {
                let from_end = if bound < 0 { i64::try_from(items.len()).unwrap_or(i64::MAX) } else { 0 };
                usize::try_from(bound.saturating_add(from_end)).unwrap_or(0).min(items.len())
            };
            let range = first.map_or(0, at)..end.map_or(items.len(), at);
            items.get(range)?.iter().find_map(|item| walk(item, rest))
        }
        Step::All => match node {
            Node::Map(map) => map.iter().find_map(|(_, value)| walk(value, rest)),
            other => other.items().iter().find_map(|item| walk(item, rest)),
        },
        Step::Where(path, comparison, wanted) => node
            .items()
            .iter()
            .filter(|item| walk(item, path).is_some_and(|found| comparison.holds(found, wanted)))
            .find_map(|item| walk(item, rest)),
        Step::Having(path) => {
            node.items().iter().filter(|item| walk(item, path).is_some()).find_map(|item| walk(item, rest))
        }
        Step::Below => walk(node, rest).or_else(|| match node {
            Node::Struct(fields) => fields.iter().find_map(|(_, value)| walk(value, steps)),
            Node::Map(map) => map.iter().find_map(|(_, value)| walk(value, steps)),
            other => other.items().iter().find_map(|item| walk(item, steps)),
        }),
    }
}

struct Reader<'t> {
    rest: &'t str,
    /// Whether it has read a look at all levels. A second one would look through all that the first finds.
    looks_below: bool,
}

impl Reader<'_> {
    /// Reads steps up to the end, or up to one of the characters `stop`.
    fn steps(&mut self, stop: &str) -> Result<Vec<Step>, String> {
        let mut steps = vec![];
        while let Some(c) = self.rest.chars().next() {
            match c {
                c if stop.contains(c) => break,
                '.' => {
                    self.rest = &self.rest[1..];
                    if let Some(rest) = self.rest.strip_prefix('.') {
                        self.rest = rest;
                        if rest.is_empty() || std::mem::replace(&mut self.looks_below, true) {
                            return Err("can look at all levels once, for something".to_owned());
                        }
                        steps.push(Step::Below);
                    }
                    if self.rest.starts_with('[') || self.rest.is_empty() {
                        continue;
                    }
                    if let Some(rest) = self.rest.strip_prefix('*') {
                        self.rest = rest;
                        steps.push(Step::All);
                    } else {
                        steps.push(Step::Field(self.name(stop)?));
                    }
                }
                '[' => {
                    self.rest = &self.rest[1..];
                    steps.push(self.bracket()?);
                }
                _ => return Err(format!("unexpected {c:?}")),
            }
        }
        Ok(steps)
    }

    /// A field's name; a backslash takes the character behind it as it is.
    fn name(&mut self, stop: &str) -> Result<Box<str>, String> {
        let mut name = String::new();
        let mut chars = self.rest.char_indices();
        let mut end = self.rest.len();
        while let Some((at, c)) = chars.next() {
            match c {
                '\\' => name.extend(chars.next().map(|(_, c)| c)),
                '.' | '[' => {
                    end = at;
                    break;
                }
                c if stop.contains(c) || c.is_whitespace() => {
                    end = at;
                    break;
                }
                c => name.push(c),
            }
        }
        self.rest = &self.rest[end..];
        if name.is_empty() { Err("a field has no name".to_owned()) } else { Ok(name.into()) }
    }

    fn bracket(&mut self) -> Result<Step, String> {
        if let Some(rest) = self.rest.strip_prefix("?(@") {
            self.rest = rest;
            let step = self.filter()?;
            self.expect(")]")?;
            return Ok(step);
        }
        let (inner, rest) = self.rest.split_once(']').ok_or("a bracket is not closed")?;
        self.rest = rest;
        if inner == "*" {
            return Ok(Step::All);
        }
        if let Some(name) = unquoted(inner) {
            return Ok(Step::Field(name.replace('\\', "").into()));
        }
        let number = |text: &str| text.parse().map_err(|_| format!("cannot read [{inner}]"));
        let Some((first, end)) = inner.split_once(':') else { return number(inner).map(Step::Element) };
        let bound = |text: &str| if text.is_empty() { Ok(None) } else { number(text).map(Some) };
        Ok(Step::Range(bound(first)?, bound(end)?))
    }

    fn filter(&mut self) -> Result<Step, String> {
        let path = self.steps("=!<>) ")?;
        self.rest = self.rest.trim_start();
        let compared =
            COMPARISONS.iter().find_map(|(sign, comparison)| Some((*comparison, self.rest.strip_prefix(sign)?)));
        let Some((comparison, rest)) = compared else { return Ok(Step::Having(path)) };
        self.rest = rest.trim_start();
        let value = match self.rest.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let (text, rest) = self.rest[1..].split_once(quote).ok_or("a text is not closed")?;
                self.rest = rest;
                Node::Str(text.into())
            }
            _ => {
                let end = self.rest.find([')', ' ']).unwrap_or(self.rest.len());
                let (word, rest) = self.rest.split_at(end);
                self.rest = rest;
                match word {
                    "true" => Node::Bool(true),
                    "false" => Node::Bool(false),
                    word => {
                        let whole = word.parse().map(Node::Int);
                        whole.or_else(|_| word.parse().map(Node::Float)).map_err(|_| format!("cannot read {word:?}"))?
                    }
                }
            }
        };
        self.rest = self.rest.trim_start();
        Ok(Step::Where(path, comparison, value))
    }

    fn expect(&mut self, text: &str) -> Result<(), String> {
        self.rest = self.rest.strip_prefix(text).ok_or_else(|| format!("expected {text:?}"))?;
        Ok(())
    }
}

fn unquoted(text: &str) -> Option<&str> {
    ['\'', '"'].iter().find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote))
}

#[cfg(test)]
mod tests {
    use apimachinery::{
        codec::json::{Options, decode},
        schema::types,
    };

    use super::*;

    #[test]
    fn paths_lead_to_the_first_value() {
        let text = br#"{"kind":"Pod","metadata":{"name":"a","annotations":{"a.b/c":"x"}},"spec":{"containers":[
            {"name":"c","image":"i","ports":[{"containerPort":80,"name":"http"},{"containerPort":443,"name":"https"}]},
            {"name":"d","image":"j"}]},"status":{"conditions":[
            {"type":"Ready","status":"True"},{"type":"Other","status":"False"}]}}"#;
        let pod = decode(&types::CORE_V1_POD, text, Options::LENIENT).unwrap().object;
        let table = [
            (".metadata.name", Some("a")),
            (".kind", Some("Pod")),
            (".metadata.annotations.a\\.b/c", Some("x")),
            (".metadata.annotations['a.b/c']", Some("x")),
            (".metadata.annotations['a\\.b/c']", Some("x")),
            (".spec.containers[1].image", Some("j")),
            (".spec.containers[-1].image", Some("j")),
            (".spec.containers[-1:].image", Some("j")),
            (".spec.containers[-9:1].name", Some("c")),
            (".spec.containers[1:1].name", None),
            (".spec.containers[*].name", Some("c")),
            (".status.conditions[?(@.type==\"Other\")].status", Some("False")),
            (".status.conditions[?(@.type != 'Ready')].status", Some("False")),
            (".status.conditions[?(@.reason)].status", None),
            (".spec.containers[0].ports[?(@.containerPort>80)].name", Some("https")),
            (".spec.containers[0].ports[?(@.containerPort <= 80)].name", Some("http")),
            (".spec.containers[0].ports[?(@.containerPort<80)].name", None),
            (".spec.containers[?(@.name>=\"d\")].image", Some("j")),
            (".spec.containers[?(@.name>1)].image", None),
            ("..image", Some("i")),
            (".spec..ports[1].name", Some("https")),
            (".status..type", Some("Ready")),
            ("..kind", Some("Pod")),
            ("..nodeName", None),
            (".spec.nodeName", None),
            (".spec.containers[7].name", None),
        ];
        for (path, want) in table {
            let found = JsonPath::parse(path).unwrap_or_else(|error| panic!("{path}: {error}"));
            let found = found.first(&pod).map(|node| node.as_str().unwrap_or("?").to_owned());
            assert_eq!(found.as_deref(), want, "{path}");
        }
    }

    #[test]
    fn what_is_no_path_is_refused() {
        for path in [
            "",
            "spec",
            ".",
            "..",
            ".spec..",
            ".spec...image",
            "..a..b",
            "..a[?(@..b)]",
            ".spec[",
            ".spec[x]",
            ".spec[x:]",
            ".a[?(@.b==)]",
            ".a[?(@.b==\"c\"]",
            ".a b",
        ] {
            assert!(JsonPath::parse(path).is_err(), "{path}");
        }
    }
}
