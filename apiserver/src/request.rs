//! The parts of a request: its user, route, options, body and accepted media types.

pub(crate) mod annotations;
pub(crate) mod body;
pub(crate) mod flow_control;
pub(crate) mod info;
pub(crate) mod negotiation;
pub(crate) mod options;
pub(crate) mod query;
pub(crate) mod route;
pub(crate) mod timeout;
pub(crate) mod upgrade;
pub(crate) mod user;
pub(crate) mod withdrawal;
