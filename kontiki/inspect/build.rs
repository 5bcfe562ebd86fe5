//! Builds the dashboard in `ui/` with Node.js, and lists its files for embedding.
//!
//! Without Node.js, or if npm fails, the program is built without the page and `kontiki ui` says so. With
//! `KONTIKI_REQUIRE_UI` set, as by `make`, that is an error.

use std::{
    env,
    error::Error,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

const SOURCES: [&str; 5] = ["package.json", "package-lock.json", "tsconfig.json", "build.mjs", "src"];
const REQUIRE: &str = "KONTIKI_REQUIRE_UI";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set: run this through cargo")?);
    for source in SOURCES {
        println!("cargo::rerun-if-changed=../../ui/{source}");
    }
    let (files, problem) = match build(&out) {
        Ok(files) => (files, String::new()),
        Err(error) if env::var_os(REQUIRE).is_some() => {
            return Err(format!("cannot build the dashboard: {error}").into());
        }
        Err(error) => {
            println!("cargo::rerun-if-env-changed={REQUIRE}");
            println!("cargo::warning=the dashboard is left out: {}", error.to_string().replace('\n', " "));
            (Vec::new(), error.to_string())
        }
    };
    let entry = |path: &PathBuf| format!("({:?}, include_bytes!({path:?})),", path.file_name().unwrap_or_default());
    let entries: String = files.iter().map(entry).collect();
    let code = format!("const FILES: &[(&str, &[u8])] = &[{entries}];\nconst BUILD_PROBLEM: &str = {problem:?};\n");
    Ok(fs::write(out.join("assets.rs"), code)?)
}

/// Builds in a copy, so that the source tree stays as it is. Returns the files of the page.
fn build(out: &Path) -> Result<Vec<PathBuf>> {
    let path: Vec<PathBuf> = env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
    if let Some(missing) = ["node", "npm"].iter().find(|program| !path.iter().any(|dir| dir.join(program).is_file())) {
        // Installing it changes one of these directories, or PATH itself.
        println!("cargo::rerun-if-env-changed=PATH");
        for dir in ["/usr/bin", "/usr/local/bin"].into_iter().filter(|dir| Path::new(dir).is_dir()) {
            println!("cargo::rerun-if-changed={dir}");
        }
        return Err(format!("{missing} was not installed").into());
    }
    // A file that does not exist counts as changed, so the next build tries again.
    bundle(out).inspect_err(|_| println!("cargo::rerun-if-changed={}", out.join("retry").display()))
}

fn bundle(out: &Path) -> Result<Vec<PathBuf>> {
    let (work, page) = (out.join("ui"), out.join("page"));
    for old in [work.join("src"), page.clone()].iter().filter(|dir| dir.exists()) {
        fs::remove_dir_all(old)?;
    }
    fs::create_dir_all(&work)?;
    for source in SOURCES {
        copy(&Path::new("../../ui").join(source), &work.join(source))
            .map_err(|error| format!("ui/{source}: {error}"))?;
    }
    let (lock, installed) = (fs::read(work.join("package-lock.json"))?, work.join("node_modules/.installed"));
    if !fs::read(&installed).is_ok_and(|it| it == lock) {
        let flags = ["--omit=dev", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"];
        run(Command::new("npm").arg("ci").args(flags).current_dir(&work))?;
        fs::write(installed, lock)?;
    }
    run(Command::new("node").arg("build.mjs").arg(&page).current_dir(&work))?;
    let mut files = fs::read_dir(page)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    files.sort();
    Ok(files)
}

fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    if !from.is_dir() {
        return fs::write(to, fs::read(from)?);
    }
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let errors: String = String::from_utf8_lossy(&output.stderr).trim().chars().take(1000).collect();
    Err(format!("{} failed: {errors}", command.get_program().display()).into())
}
