//! Uses every public item of the last release, so that `make lint` fails when one goes or changes its shape.
//! testing/fixtures/README.md describes the record.

#![allow(warnings, clippy::all, reason = "generated code that never runs")]

include!("../../fixtures/63ce3151/public-items.rs.in");
