//! Tests of validation rules.
