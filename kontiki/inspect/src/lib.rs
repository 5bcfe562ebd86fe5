//! `kontiki why`, `kontiki history` and the dashboard: they show objects of any kind, with the user's own credentials.

mod any_kind;
pub mod args;
pub mod history;
pub mod ui;
pub mod why;
