//! Errors of compilation and of evaluation, with cel-go's messages.

use std::borrow::Cow;
use std::fmt;

/// The most bytes of a message. Messages quote values, which can be large.
const MESSAGE_BYTES_MAX: usize = 4096;

/// Why an expression does not compile. It prints as `ERROR: <input>:1:5: ...`, with the source line and a caret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompileError(pub(crate) String);

impl fmt::Display for CompileError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for CompileError {}

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// An ordinary error, which `||`, `&&`, `all` and `exists` may absorb.
    Value,
    /// The arguments fit no overload. The message starts with `no such overload`.
    NoSuchOverload,
    /// The evaluation exceeded its limit of cost, memory or depth. Nothing absorbs this error.
    Limit,
}

/// Why an evaluation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(Box<(ErrorKind, Cow<'static, str>)>);

impl Error {
    /// An ordinary error.
    #[cold]
    pub fn new(message: impl Into<Cow<'static, str>>) -> Self {
        let mut message = message.into();
        if message.len() > MESSAGE_BYTES_MAX {
            message = format!("{}...", &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]).into();
        }
        Self(Box::new((ErrorKind::Value, message)))
    }

    /// The error for arguments of the wrong types.
    #[cold]
    pub fn no_such_overload() -> Self {
        Self(Box::new((ErrorKind::NoSuchOverload, "no such overload".into())))
    }

    /// The same, with the call's signature.
    #[cold]
    pub(crate) fn no_such_overload_of(signature: impl fmt::Display) -> Self {
        Self(Box::new((ErrorKind::NoSuchOverload, format!("no such overload: {signature}").into())))
    }

    #[cold]
    pub(crate) fn limit(message: &'static str) -> Self {
        Self(Box::new((ErrorKind::Limit, message.into())))
    }

    /// The class of the error.
    pub fn kind(&self) -> ErrorKind {
        self.0.0
    }

    /// The message.
    pub fn message(&self) -> &str {
        &self.0.1
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.message())
    }
}

impl std::error::Error for Error {}
