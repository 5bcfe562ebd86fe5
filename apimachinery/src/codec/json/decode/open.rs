//! Decodes custom resource values: plain JSON, pruned to their schema.

use super::{DEPTH_MAX, Decoder, PROBLEMS_MAX, Problem, Step};
use crate::codec::json::Error;
use crate::model::structural::{Property, prune};
use crate::value::Node;

impl Decoder<'_> {
    /// Reads a property of a custom resource and drops what its schema does not name.
    pub(super) fn open(&mut self, property: &Property) -> Result<Node, Error> {
        let mut value = self.any()?;
        let path = self.path_text();
        let schema = property.schema();
        prune(schema.property(property.name()), &mut value, &path, &mut |path| {
            if self.options.check && self.problems.len() < PROBLEMS_MAX {
                self.problems.push(Problem::Unknown(path.to_owned()));
            }
        });
        Ok(value)
    }

    /// Reads a member that the type has no field for, but a place.
    pub(super) fn rest(&mut self, key: &str) -> Result<(Box<str>, Node), Error> {
        self.path.push(Step::Key(key.into()));
        let value = self.any()?;
        self.path.pop();
        Ok((key.into(), value))
    }

    fn any(&mut self) -> Result<Node, Error> {
        if self.path.len() > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        match self.scan.peek()? {
            b'{' => self.entries(true, Self::any),
            b'[' => self.list(Self::any),
            b'"' => Ok(Node::Str(self.scan.string()?.into())),
            b't' => self.scan.literal("true").map(|()| Node::Bool(true)),
            b'f' => self.scan.literal("false").map(|()| Node::Bool(false)),
            b'n' => self.scan.literal("null").map(|()| Node::Null),
            b'-' | b'0'..=b'9' => {
                let text = self.scan.number()?;
                if let Ok(value) = text.parse() {
                    return Ok(Node::Int(value));
                }
                let value = text.parse().ok().filter(|value: &f64| value.is_finite()).map(Node::Float);
                value.ok_or_else(|| self.type_error(format!("number {text}"), "float64".into()))
            }
            _ => Err(self.scan.unexpected("looking for beginning of value")),
        }
    }
}
