//! Builds the two static programs that are embedded in the agent: the shim and the demo image's server.
//!
//! They need a static C library and another profile than the agent, which stable Cargo cannot express in one build.

use std::{
    env,
    error::Error,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const PROGRAMS: [&str; 2] = ["kontiki-shim", "demo"];
const PROFILE: [&str; 3] = ["lto='fat'", "panic='abort'", "strip='symbols'"];

fn main() -> Result<(), Box<dyn Error>> {
    for source in ["../shim", "../demo", "../../Cargo.lock"] {
        println!("cargo::rerun-if-changed={source}");
    }
    let variable = |name: &str| env::var_os(name).ok_or(format!("{name} is not set: run this through cargo"));
    let (cargo, target) = (variable("CARGO")?, variable("TARGET")?);
    let out = PathBuf::from(variable("OUT_DIR")?);
    // Clippy links nothing, and Cargo gives it an output directory of its own.
    if env::var_os("RUSTC_WORKSPACE_WRAPPER").is_some_and(|wrapper| Path::new(&wrapper).ends_with("clippy-driver")) {
        return Ok(PROGRAMS.iter().try_for_each(|program| fs::write(out.join(program), "not built for Clippy"))?);
    }
    let target_dir = out.join("static");
    let mut command = Command::new(cargo);
    command.args(["build", "--release", "--locked"]);
    command.args(PROGRAMS.map(|program| format!("--package={program}")));
    command.args(PROFILE.map(|setting| format!("--config=profile.release.{setting}")));
    command.arg("--target").arg(&target).arg("--target-dir").arg(&target_dir);
    // What the outer build sets for itself must not reach the inner one.
    for (name, _) in env::vars_os().filter(|(name, _)| is_outer(name)) {
        command.env_remove(name);
    }
    // As a flag, the level also overrides those that the workspace gives to single dependencies.
    command.env("RUSTFLAGS", "-Ctarget-feature=+crt-static -Crelocation-model=static -Copt-level=s");
    if !command.status()?.success() {
        return Err("building node-agent/shim and node-agent/demo failed".into());
    }
    for program in PROGRAMS {
        let built = target_dir.join(&target).join("release").join(program);
        fs::copy(&built, out.join(program)).map_err(|error| format!("{}: {error}", built.display()))?;
    }
    Ok(())
}

fn is_outer(name: &OsString) -> bool {
    let name = name.to_string_lossy();
    [
        "CARGO_ENCODED_RUSTFLAGS",
        "CARGO_TARGET_DIR",
        "CARGO_BUILD_TARGET",
        "RUSTC_WORKSPACE_WRAPPER",
        "CARGO_INCREMENTAL",
    ]
    .contains(&&*name)
        || ["CARGO_PROFILE_", "CARGO_FEATURE_", "CARGO_CFG_"].iter().any(|prefix| name.starts_with(prefix))
}
