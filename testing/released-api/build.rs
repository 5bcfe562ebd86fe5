//! Copies the records of the releases without the checks that an earlier record has, so that each is compiled once.
//! A line keeps its number, by which an error can be found in the record.

use std::{collections::HashSet, env, error::Error, fs, path::PathBuf};

const RELEASES: [&str; 4] = ["63ce3151", "8b1dca0d", "c56ce3ae", "2e538b19"];

fn main() -> Result<(), Box<dyn Error>> {
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut seen = HashSet::new();
    for release in RELEASES {
        let record = format!("../fixtures/{release}/public-items.rs.in");
        println!("cargo::rerun-if-changed={record}");
        let mut copy = String::new();
        for line in fs::read_to_string(record)?.lines() {
            if matches!(line, "mod paths {" | "}") || seen.insert(without_number(line)) {
                copy.push_str(line);
            }
            copy.push('\n');
        }
        fs::write(out.join(format!("{release}.rs")), copy)?;
    }
    Ok(())
}

/// A check's function is named by its position, which differs between the records.
fn without_number(line: &str) -> String {
    match line.split_once("fn f") {
        Some((head, rest)) => format!("{head}fn f{}", rest.trim_start_matches(|c: char| c.is_ascii_digit())),
        None => line.to_owned(),
    }
}
