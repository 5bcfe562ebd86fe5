//! Uses every public item of the releases, so that `make lint` fails when one goes or changes its shape.
//! testing/fixtures/README.md describes the records.

#![allow(warnings, clippy::all, reason = "generated code that never runs")]

mod release_0_1_1 {
    include!(concat!(env!("OUT_DIR"), "/63ce3151.rs"));
}

mod release_0_2_0 {
    include!(concat!(env!("OUT_DIR"), "/8b1dca0d.rs"));
}

mod release_0_3_0 {
    include!(concat!(env!("OUT_DIR"), "/c56ce3ae.rs"));
}

mod release_0_4_0 {
    include!(concat!(env!("OUT_DIR"), "/2e538b19.rs"));
}
