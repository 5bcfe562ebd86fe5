//! The declarations that an expression is compiled against.

use crate::Schema;

/// Variables, on top of the standard functions and all libraries. Creating and cloning one is cheap.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    pub(crate) variables: Vec<(Box<str>, Schema)>,
    pub(crate) mutation: bool,
    pub(crate) bindings: bool,
}

impl Environment {
    /// An environment without variables.
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares the next variable; the first has index 0. The name may be qualified: `authorizer.requestResource`.
    #[must_use]
    pub fn variable(mut self, name: &str, schema: impl Into<Schema>) -> Self {
        self.variables.push((name.into(), schema.into()));
        self
    }

    /// Allows the literals `Object{}`, `Object.spec{}` and `JSONPatch{}`.
    #[must_use]
    pub fn with_mutation(mut self) -> Self {
        self.mutation = true;
        self
    }

    /// Allows the macro `cel.bind(name, value, body)`.
    #[must_use]
    pub fn with_bindings(mut self) -> Self {
        self.bindings = true;
        self
    }
}
