//! Cargo wants a target in every package. No build selects this one, so none compiles the dependencies for its sake.
