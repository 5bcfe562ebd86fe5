//! Each `kontiki-bench-*` program replaces itself with the `kontiki-bench` beside it, and keeps its name.
//!
//! This is a module of those programs. It uses only the standard library, so that they link in a moment.

use std::{
    convert::Infallible,
    env,
    ffi::OsStr,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitCode},
};

const NAME: &str = env!("CARGO_BIN_NAME");
const PACKAGE: &str = env!("CARGO_PKG_NAME");
const PROGRAM: &str = "kontiki-bench";

/// Returns only if the benchmark cannot be started.
pub(crate) fn launch() -> ExitCode {
    let Err(reason) = replace_process();
    eprintln!("{NAME}: {reason}");
    ExitCode::FAILURE
}

fn replace_process() -> Result<Infallible, String> {
    let mut dir = env::current_exe().map_err(|error| format!("cannot find its own file ({error}): mount /proc"))?;
    dir.pop();
    if let Some(cargo) = env::var_os("CARGO")
        && env::var_os("CARGO_PKG_NAME").is_some_and(|package| package == PACKAGE)
    {
        build(&cargo, &dir)?;
    }
    let program = dir.join(PROGRAM);
    let error = Command::new(&program).arg0(NAME).args(env::args_os().skip(1)).exec();
    let fix = format!("build it with `cargo build --release -p {PACKAGE} --bins`, and keep both in one directory");
    Err(format!("cannot run {} ({error}): {fix}", program.display()))
}

/// `cargo run` builds only the launcher, so the program in `dir` may be missing or out of date.
fn build(cargo: &OsStr, dir: &Path) -> Result<(), String> {
    let profile = dir.file_name().filter(|name| *name != "debug").unwrap_or(OsStr::new("dev"));
    let mut build = Command::new(cargo);
    build.args(["build", "--bin", PROGRAM, "--profile"]).arg(profile);
    build.arg("--target-dir").arg(dir.parent().unwrap_or(dir));
    build.args(["--manifest-path", env!("CARGO_MANIFEST_PATH")]);
    // Some build scripts watch the variables that `cargo run` has added, and would have their crates compiled again.
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            build.env_remove(name);
        }
    }
    match build.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err(format!("cannot build {PROGRAM}: correct the errors above")),
        Err(error) => Err(format!("cannot run {} ({error}): set CARGO to the path of cargo", cargo.display())),
    }
}
