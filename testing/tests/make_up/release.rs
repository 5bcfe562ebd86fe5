//! `tools/release` gathers a release, and its install script and the GitHub action fetch one from a server on loopback.

use std::{
    env::consts::ARCH,
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    thread,
};

use crate::{Checkout, VERSION, contains};

/// A checkout with packages in `site`, their tarball, and the server's address. Below `/cut`, the connection of a tarball breaks.
fn served() -> (Checkout, String, String) {
    let checkout = Checkout::new();
    checkout.sh("rm bin/curl && which curl | xargs ln -s -t system && mkdir installed");
    let [tarball, _] = checkout.package("given/kontiki", "site");
    let (listener, site) = (TcpListener::bind("127.0.0.1:0").expect("a port"), checkout.path("site"));
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let (directory, name) = head.split(' ').nth(1).and_then(|path| path.rsplit_once('/')).expect("a path");
            let (status, body) = fs::read(site.join(name)).map_or((404, Vec::new()), |body| (200, body));
            let sent = if directory == "/cut" && name != "SHA256SUMS" { body.len() / 2 } else { body.len() };
            let head = format!("HTTP/1.0 {status} \r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all(&[head.as_bytes(), &body[..sent]].concat()).expect("curl reads");
        }
    });
    (checkout, tarball, url)
}

fn install(checkout: &Checkout, words: &[&str]) -> Result<String, String> {
    checkout.run("system/env", &[&["INSTALL_DIR=installed", "sh", "packaging/install.sh"], words].concat())
}

#[test]
fn the_install_script_passes_its_arguments_on_and_replaces_no_other_build() {
    let (checkout, _, url) = served();
    assert_eq!(install(&checkout, &[&url]), Ok(format!("kontiki {VERSION} is at installed/kontiki\n")));
    assert_eq!(checkout.sh("cmp given/kontiki installed/kontiki && ls -A installed"), "kontiki\n");
    let said = install(&checkout, &[&format!("{url}/"), "server", "two words"]).unwrap();
    contains(&said, &["kontiki ran install\n[server][two words]"]);

    checkout.build("installed/kontiki", "0.0.1");
    contains(&install(&checkout, &[&url, "server"]).unwrap_err(), &["another build", "kontiki upgrade"]);
    assert_eq!(checkout.sh("installed/kontiki --version"), "kontiki 0.0.1\n");
}

#[test]
fn the_install_script_warns_only_if_sudo_does_not_search_its_directory() {
    let (checkout, _, url) = served();
    for (searched, warns) in [("/sbin:/bin", true), ("/bin:installed/more", true), ("/bin:installed:/sbin", false)] {
        checkout.script("sudo", &format!(r#"echo "Value to override user's \$PATH with: {searched}""#));
        let said = install(&checkout, &[&url]).unwrap();
        assert_eq!(said.contains("sudo does not search installed: write `sudo installed/kontiki`"), warns, "{said}");
    }
}

#[test]
fn the_install_script_leaves_nothing_when_it_refuses() {
    let (checkout, tarball, url) = served();
    let refuses = |url: &str, reason: &str| {
        contains(&install(&checkout, &[url, "server"]).expect_err(reason), &[reason]);
        assert_eq!(checkout.sh("ls -A installed"), "", "{reason}");
    };
    refuses(&url.replace("//", "//localhost:1@"), "https://");
    refuses(&format!("{url}/cut"), "cannot download");
    // Only the checksum covers the time in a gzip header.
    checkout.alter(&tarball, &tarball, |bytes| bytes[4] ^= 1);
    refuses(&url, "does not match its checksum");
    checkout.sh("cd site && truncate -s 20 *.tar.gz && sha256sum *.tar.gz >SHA256SUMS");
    refuses(&url, "cannot unpack");
    checkout.sh("sed -i /tar.gz/d site/SHA256SUMS");
    refuses(&url, "lists no tarball");
    checkout.sh("rm site/SHA256SUMS");
    refuses(&url, "cannot download");
    checkout.script("uname", "echo Linux riscv64");
    refuses(&url, "no release for Linux riscv64");
    checkout.alter("packaging/install.sh", "packaging/install.sh", |bytes| bytes.truncate(bytes.len() - 4));
    refuses(&url, "end of file");
}

/// Runs the step of `action.yml` as a runner does: each input becomes the variable that the step names for it.
fn action(checkout: &Checkout, release: &str, flags: &str) -> Result<String, String> {
    let manifest = include_str!("../../../action.yml");
    let variable = |input: &str, value: &str| {
        let expression = [": ${{ inputs.", input, " }}"].concat();
        let name = manifest.lines().find_map(|line| line.trim().strip_suffix(expression.as_str()));
        format!("{}={value}", name.expect("the step has a variable for the input"))
    };
    let step = manifest.lines().find_map(|line| line.trim().strip_prefix("- run: ")).expect("a step");
    assert!(!step.contains("${{"), "nothing is interpolated into the shell's text: {step}");
    let release = variable("release", release);
    let flags = variable("flags", flags);
    let runner = ["INSTALL_DIR=bin", "GITHUB_ACTION_PATH=.", "GITHUB_ENV=exported"];
    let command = [release.as_str(), flags.as_str(), "sh", "-ec", step];
    checkout.run("system/env", &[runner.as_slice(), command.as_slice()].concat())
}

#[test]
fn the_action_exports_the_kubeconfig_only_of_a_cluster_that_has_started() {
    let (checkout, _, url) = served();
    checkout.write("exported", "EARLIER=kept\n");
    contains(&action(&checkout, "", "").unwrap_err(), &["set the input release"]);
    let said = action(&checkout, &format!("{url}/cut"), "").unwrap_err();
    assert!(said.contains("cannot download") && !said.contains("kontiki ran"), "{said}");
    checkout.script("sudo", r#"[ "$1" != kontiki ] && exec env "$@""#);
    contains(&action(&checkout, &url, "").unwrap_err(), &["is at bin/kontiki"]);
    assert_eq!(checkout.sh("cat exported"), "EARLIER=kept\n");

    checkout.script("sudo", r#"printf '[%s]' "$@" >>calls && exec env "$@""#);
    contains(&action(&checkout, &url, "--workers 3\n* $(true)\n").unwrap(), &["kontiki ran up"]);
    let cluster = checkout.sh(r#"printf %s "$(pwd -P)/.kontiki""#);
    let up = format!("[kontiki][up][--dir][{cluster}][--workers][3][*][$(true)]");
    contains(&checkout.calls(), &["install.sh]", &up]);
    assert_eq!(checkout.sh("cat exported"), format!("EARLIER=kept\nKUBECONFIG={cluster}/kubeconfig\n"));

    // Root may have no sudo, as in a container.
    checkout.script("id", "echo 0");
    checkout.sh("rm bin/sudo");
    contains(&action(&checkout, &url, "").unwrap(), &["kontiki ran up"]);
}

#[test]
fn a_release_has_both_architectures_and_a_checksum_for_every_file() {
    let checkout = Checkout::new();
    let release = |first: &str, second: &str| checkout.run("tools/release", &["--fast", first, second]);
    if ARCH != "x86_64" {
        return contains(&release("amd64", "arm64").unwrap_err(), &["built on x86-64"]);
    }
    checkout.script("qemu-aarch64", r#"shift && exec ~/amd64 "$@""#);
    checkout.script("dependencies", "echo crates");
    checkout.script("container-image", r#"touch "$2" && echo packages"#);
    checkout.sh(&format!("cc -static '-DVERSION=\"{VERSION}\"' main.c -o amd64"));
    checkout.alter("amd64", "arm64", |bytes| bytes[18] = 183);
    checkout.sh("chmod +x arm64 && mv bin/dependencies bin/container-image tools/build");

    contains(&release("given/kontiki", "arm64").unwrap_err(), &["linked dynamically"]);
    contains(&release("arm64", "amd64").unwrap_err(), &["is not kontiki", "for amd64"]);
    assert_eq!(checkout.sh("ls target"), "");
    release("amd64", "arm64").unwrap();
    let checked = checkout.sh("cd target/assets && sha256sum --check SHA256SUMS && cat dependencies.tsv");
    contains(&checked, &["dependencies.tsv:", "install.sh:", "image.tar:", "crates\npackages\n"]);
    contains(&checked, &["amd64:", "amd64.tar.gz:", "arm64:", "arm64.tar.gz:", "amd64.deb:", "arm64.deb:"]);
}
