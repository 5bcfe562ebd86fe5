//! What a response is made of: encoded objects, tables, warnings and headers.

pub(crate) mod encode;
pub(crate) mod headers;
pub(crate) mod table;
pub(crate) mod warnings;
