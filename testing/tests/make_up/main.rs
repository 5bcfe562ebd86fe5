//! Runs `make up` and the other commands in a copy of the Makefile and the tools.
//!
//! A few lines of C stand in for kontiki, and `tools/package` packs them. Scripts stand in for cargo and for everything
//! that installs, and record their calls.

mod builds;
mod check;
mod fresh_machine;
mod gate;
mod release;
mod slow_tier;

use std::{
    env::consts::ARCH,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const PROGRAM: &str = "target/release/kontiki";
const STAND_IN: &str = r#"
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
int main(int count, char **words) {
    if (!strcmp(words[1], "--version")) puts("kontiki " VERSION);
    else if (!strcmp(words[1], "man-pages")) return mkdir(words[2], 0755) || chdir(words[2]) || !fopen("kontiki.1", "w");
    else printf("kontiki ran %s\n", words[1]);
    for (int at = 2; at < count && !strcmp(words[1], "install"); at++) printf("[%s]", words[at]);
    return 0;
}"#;
/// What cargo writes when its progress bar is forced on.
const CARGO: &str = r#"
[ "$1" = build ] || exec echo cargo 999.0.0
[ "${RUSTC_WRAPPER##*/}" != compile-nothing ] || exit 101
echo "cargo $*" >>calls
printf '   Compiling libc v0.2.0\n' >&2
[ "$CARGO_TERM_PROGRESS_WHEN" != always ] || printf '    Building [=>     ] 4/51: libc(build), quote     \r' >&2
[ ! -e broken ] || { printf 'error: it does not compile' >&2; exit 101; }
install -D given/kontiki target/debug/kontiki
"#;
/// The only programs of this machine that are on the PATH, so that a test decides what else is installed.
const SYSTEM: &str = "awk bash cat cc chmod cmp cp cut date dirname dpkg-deb du echo env find flock git grep gzip head \
    install ln ls make md5sum mkdir mktemp mv nice nproc od readelf realpath rm sed sh sha256sum sort stat stdbuf \
    tail tar tee timeout touch tr true uname xargs xz";

struct Checkout(TempDir);

impl Checkout {
    fn new() -> Self {
        let checkout = Self(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory"));
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace is above this crate");
        let names = ["Cargo.toml", "LICENSE", "Makefile", "README.md", "packaging", "tools"];
        checkout.sh(&format!("cp -r {} . && mkdir bin given", names.map(|name| quoted(&root.join(name))).join(" ")));
        for name in ["apt-get", "curl", "rustup"] {
            checkout.script(name, &format!("echo {name} >>calls"));
        }
        checkout.script("cargo", CARGO);
        checkout.sh(&format!("mkdir system && which {SYSTEM} | xargs ln -s -t system"));
        for name in ["ip", "mkfs.ext4", "nft", "npm"] {
            checkout.script(name, "");
        }
        checkout.script("node", "echo v999.0.0");
        checkout.script("df", "echo Avail; echo 99000");
        checkout.sh("sed -i s,/proc/meminfo,meminfo, tools/build/compile && sed -i s,/run/systemd/,, tools/bootstrap");
        checkout.set_memory(99000);
        checkout.script("id", "echo 1000");
        checkout.script("kubectl", r#"echo '"minor": "34"'"#);
        checkout.script("sudo", r#"[ "$1" != -n ] && exec env "$@""#);
        checkout.build("given/kontiki", VERSION);
        checkout
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().expect("a parent")).expect("the directory is created");
        fs::write(self.path(name), text).expect("the file is written");
    }

    /// Makes `/proc/meminfo` seem to have so much memory available.
    fn set_memory(&self, mib: u32) {
        self.write("meminfo", &format!("MemTotal: 99999999 kB\nMemAvailable: {} kB\nSwapFree: 0 kB\n", mib * 1024));
    }

    fn script(&self, name: &str, text: &str) {
        // A shell writes it: a file that this process has open while another test forks cannot be executed.
        fs::write(self.path("text"), format!("#!/bin/sh\n{text}\n")).expect("the script is written");
        self.sh(&format!("install text bin/{name}"));
    }

    /// Puts Python itself on the PATH, because a version manager's wrapper would need more of this machine.
    fn add_python(&self) {
        self.sh("ln -s \"$(python3 -c 'import sys; print(sys.executable)')\" system/python3");
    }

    fn build(&self, name: &str, version: &str) {
        fs::write(self.path("main.c"), STAND_IN).expect("the source is written");
        self.sh(&format!("cc '-DVERSION=\"{version}\"' main.c -o {name}"));
    }

    /// The tarball and the .deb of a program.
    fn package(&self, program: &str, directory: &str) -> [String; 2] {
        self.sh(&format!("tools/package --fast {program} {directory}"));
        ["tar.gz", "deb"].map(|kind| self.sh(&format!("printf %s {directory}/*.{kind}")))
    }

    fn sh(&self, line: &str) -> String {
        // In a git hook, the environment would point git at the real repository.
        let mut sh = Command::new("sh");
        sh.env_clear().env("PATH", std::env::var_os("PATH").expect("PATH is set"));
        let output = sh.args(["-c", line]).current_dir(self.0.path()).output().expect("sh runs");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Everything that make has printed; an error if it failed.
    fn make(&self, words: &[&str]) -> Result<String, String> {
        self.run("system/make", words)
    }

    /// The same for any program in the checkout.
    fn run(&self, program: &str, words: &[&str]) -> Result<String, String> {
        let path = format!("{}:{}", self.path("bin").display(), self.path("system").display());
        let mut command = Command::new(self.path(program));
        command.args(words).current_dir(self.0.path()).env_clear().env("PATH", path).env("HOME", self.0.path());
        let output = command.env("KUBECTL_DIR", self.path("bin")).output().expect("the program runs");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(said) } else { Err(said) }
    }

    /// What was compiled or installed since the last look.
    fn calls(&self) -> String {
        self.sh("touch calls && cat calls && rm calls")
    }

    /// Writes a changed copy of a file.
    fn alter(&self, from: &str, to: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(self.path(from)).expect("the file is there");
        change(&mut bytes);
        fs::write(self.path(to), bytes).expect("the copy is written");
    }

    /// `make up` fails with these words, starts nothing, and leaves the former program as it was.
    #[track_caller]
    fn refuses(&self, file: &str, words: &[&str]) {
        self.sh(&format!("mkdir -p target/release && echo former >{PROGRAM}"));
        let said = self.make(&["up", &format!("KONTIKI={file}")]).expect_err(file);
        contains(&said, words);
        assert!(!said.contains("kontiki ran"), "{said}");
        assert_eq!(self.sh("cat target/release/*"), "former\n");
        assert_eq!(self.calls(), "");
    }
}

fn quoted(path: &Path) -> String {
    format!("'{}'", path.display())
}

#[track_caller]
fn contains(said: &str, parts: &[&str]) {
    let mut rest = said;
    for part in parts {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("`{part}` is missing or out of order in:\n{said}")).1;
    }
}

#[test]
fn compiling_shows_stages_and_progress_without_a_terminal() {
    let checkout = Checkout::new();
    let said = checkout.make(&["up"]).unwrap();
    let progress = " 4 of 51 done; compiling libc(build), quote\n";
    contains(&said, &["[1/3] Installing", "[2/3] Compiling", "\n0:", progress, "[3/3] Starting", "kontiki ran up"]);
    assert!(!said.contains(['\r', '\u{1b}']), "{said:?}");
    contains(&checkout.calls(), &["cargo build -p kontiki"]);

    checkout.sh("touch broken");
    let said = checkout.make(&["up"]).unwrap_err();
    assert!(said.contains("error: it does not compile") && !said.contains("kontiki ran"), "{said}");
}

#[test]
fn a_given_binary_or_package_needs_no_compiler() {
    let checkout = Checkout::new();
    checkout.script("cargo", "echo cargo >>calls");
    let [tarball, deb] = checkout.package("given/kontiki", "packages");
    // As a download is: not executable.
    checkout.alter("given/kontiki", "my kontiki", |_| ());
    for file in ["~/my kontiki", &tarball, &deb] {
        checkout.sh("rm -rf target");
        contains(&checkout.make(&["up", &format!("KONTIKI={file}")]).unwrap(), &["[2/3] Checking", "kontiki ran up"]);
        assert_eq!(checkout.sh(&format!("cmp given/kontiki {PROGRAM} && ls target/release")), "kontiki\n");
        assert_eq!(fs::metadata(checkout.path(PROGRAM)).unwrap().permissions().mode() & 0o777, 0o755);
        for action in ["status", "down"] {
            assert_eq!(checkout.make(&[action]), Ok(format!("kontiki ran {action}\n")));
        }
    }
    contains(&checkout.make(&["up", &format!("KONTIKI={PROGRAM}")]).unwrap(), &["kontiki ran up"]);
    assert_eq!(checkout.calls(), "");
}

#[test]
fn a_given_binary_leaves_the_one_in_cargos_cache_alone() {
    let checkout = Checkout::new();
    checkout.sh(&format!("mkdir -p target/release && echo compiled >cached && ln cached {PROGRAM}"));
    checkout.make(&["up", "KONTIKI=given/kontiki"]).unwrap();
    assert_eq!(checkout.sh("cat cached"), "compiled\n");
}

#[test]
fn another_version_or_architecture_is_refused() {
    let checkout = Checkout::new();
    checkout.build("old", "0.0.1");
    let [tarball, deb] = checkout.package("old", "packages");
    for file in ["old", &tarball, &deb] {
        checkout.refuses(file, &["is kontiki 0.0.1", VERSION, "give a file of that version"]);
    }
    let (machine, name) = if ARCH == "x86_64" { (183, "aarch64") } else { (62, "x86_64") };
    checkout.alter("given/kontiki", "foreign", |bytes| bytes[18] = machine);
    checkout.refuses("foreign", &["is built for", name, "give a file for", ARCH]);
}

#[test]
fn a_damaged_file_is_refused() {
    let checkout = Checkout::new();
    let [tarball, deb] = checkout.package("given/kontiki", "packages");
    let damaged = ["is damaged", "copy it again"];
    for file in ["given/kontiki", &tarball, &deb] {
        checkout.alter(file, "short", |bytes| bytes.truncate(bytes.len() - 20));
        checkout.refuses("short", &damaged);
        checkout.alter(file, "stub", |bytes| bytes.truncate(10));
        checkout.refuses("stub", &damaged);
    }
    for file in [&tarball, &deb] {
        // This byte is part of gzip's checksum. A flipped bit in the compressed data may decode to the same bytes.
        checkout.alter(file, "flipped", |bytes| *bytes.iter_mut().nth_back(6).unwrap() ^= 1);
        checkout.refuses("flipped", &damaged);
    }
    // Only the checksum covers the time in a gzip header.
    checkout.alter(&tarball, &tarball, |bytes| bytes[4] ^= 1);
    checkout.refuses(&tarball, &["is damaged", "SHA256SUMS"]);
    checkout.refuses("README.md", &["is not a binary", "set KONTIKI"]);
    checkout.refuses("missing", &["cannot read", "set KONTIKI"]);
    checkout.sh("cc '-DVERSION=\"\"' -Wl,--dynamic-linker=/missing main.c -o unlinked");
    checkout.refuses("unlinked", &["does not run on this machine", "static build"]);
}

#[test]
fn dist_compiles_only_the_program_and_only_once() {
    let checkout = Checkout::new();
    checkout.script("cargo", &CARGO.replace("target/debug", "target/dist"));
    contains(&checkout.run("tools/build/dist", &["benchmarks"]).unwrap_err(), &["run make dist"]);
    checkout.sh("mkdir -p kontiki/src && install -D given/kontiki target/dist/kontiki-bench");
    contains(&checkout.make(&["dist"]).unwrap(), &["SHA256SUMS", ".tar.gz", ".deb"]);
    assert_eq!(checkout.calls(), "cargo build --profile dist --locked -p kontiki --bin kontiki\n");
    checkout.run("tools/build/dist", &["benchmarks"]).unwrap();
    assert_eq!(checkout.calls(), "cargo build --profile dist --locked -p bench --bins\n");
}

#[test]
fn down_and_status_never_compile() {
    let checkout = Checkout::new();
    contains(&checkout.make(&["down"]).unwrap(), &["no cluster"]);
    contains(&checkout.make(&["status"]).unwrap_err(), &["no cluster", "`make up`"]);
    // After `cargo clean` under a running cluster.
    checkout.sh("mkdir .kontiki");
    contains(&checkout.make(&["down"]).unwrap_err(), &["`make down KONTIKI=FILE`", "`make up`"]);
    assert_eq!(checkout.make(&["down", "KONTIKI=given/kontiki"]), Ok("kontiki ran down\n".into()));
    assert_eq!(checkout.calls(), "");
}
