//! Uses every public item of the releases, so that `make lint` fails when one goes or changes its shape.
//! testing/fixtures/README.md describes the records.

#![allow(warnings, clippy::all, reason = "generated code that never runs")]

mod release_0_1_1 {
    include!("../../fixtures/63ce3151/public-items.rs.in");
}

mod release_0_2_0 {
    include!("../../fixtures/8b1dca0d/public-items.rs.in");
}
