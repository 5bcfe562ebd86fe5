//! Checks a package, and finds the binary in it. Nothing in it is run on this machine.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};
use flate2::read::GzDecoder;
use kontiki_upgrade::protocol::{Digest, PROGRAM_BYTES_MAX};
use tempfile::TempPath;

const SUMS: &str = "SHA256SUMS";
const ELF: &[u8] = b"\x7fELF";
const GZIP: &[u8] = b"\x1f\x8b";
const DEB: &[u8] = b"!<arch>\n";
/// An ELF header up to `e_machine`.
const HEAD_BYTES: u64 = 20;

/// The binary of a package.
#[derive(Debug)]
pub(super) struct Binary {
    pub(super) path: PathBuf,
    pub(super) digest: Digest,
    pub(super) architecture: &'static str,
    _unpacked: Option<TempPath>,
}

/// `checksum` is that of the package; without it, a `SHA256SUMS` beside the package must have it.
pub(super) fn open(package: &Path, checksum: Option<&Digest>) -> Result<Binary> {
    ensure!(fs::metadata(package).context("cannot read it")?.is_file(), "name a .deb, a tarball or a binary");
    let expected = checksum.cloned().map_or_else(|| listed_checksum(package), Ok)?;
    let actual = Digest::of_file(package)?;
    ensure!(actual == expected, "its checksum is {actual}, not {expected}: copy it again; nothing was changed");
    let unpacked = match head(package)? {
        head if head.starts_with(ELF) => None,
        head if head.starts_with(GZIP) => Some(unpack(GzDecoder::new(File::open(package)?))?),
        head if head.starts_with(DEB) => Some(unpack_deb(package)?),
        _ => bail!("it is neither a .deb, nor a .tar.gz, nor a binary: name one that `make dist` has built"),
    };
    let digest = unpacked.as_deref().map_or(Ok(actual), Digest::of_file)?;
    let path = unpacked.as_deref().unwrap_or(package).to_owned();
    ensure!(fs::metadata(&path)?.len() <= PROGRAM_BYTES_MAX, "its binary is larger than 1 GiB: strip it");
    let head = head(&path)?;
    let architecture = match head.get(18..).filter(|_| head.starts_with(ELF)) {
        Some([62, 0]) => "amd64",
        Some([183, 0]) => "arm64",
        _ => bail!("its binary is for neither amd64 nor arm64: name a package for the cluster's machines"),
    };
    Ok(Binary { path, digest, architecture, _unpacked: unpacked })
}

fn listed_checksum(package: &Path) -> Result<Digest> {
    let (sums, name) = (package.with_file_name(SUMS), package.file_name().unwrap_or_default());
    let missing =
        || format!("its checksum is not in {}: copy that file with the package, or give --sha256", sums.display());
    let text = fs::read_to_string(&sums).with_context(missing)?;
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    let (checksum, _) = lines
        .find(|(_, file)| name == file.trim_start_matches([' ', '*']).trim_start_matches("./"))
        .with_context(missing)?;
    checksum.to_owned().try_into().with_context(|| format!("{} is damaged", sums.display()))
}

fn head(file: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    File::open(file)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

/// `kontiki-VERSION/kontiki` of a tarball, or `./usr/bin/kontiki` of a .deb.
fn unpack(archive: impl Read) -> Result<TempPath> {
    let damaged = "cannot unpack it: build or copy it again";
    for entry in tar::Archive::new(archive).entries().context(damaged)? {
        let mut entry = entry.context(damaged)?;
        let (path, size) = (entry.path().context(damaged)?.into_owned(), entry.size());
        let is_placed =
            path.ends_with("usr/bin/kontiki") || (path.ends_with("kontiki") && path.components().count() == 2);
        if is_placed && entry.header().entry_type().is_file() {
            ensure!(size <= PROGRAM_BYTES_MAX, "its binary is larger than 1 GiB: strip it");
            let mut file = tempfile::NamedTempFile::new().context("cannot create a file in $TMPDIR")?;
            ensure!(io::copy(&mut entry, &mut file).context("cannot unpack it to $TMPDIR")? == size, damaged);
            return Ok(file.into_temp_path());
        }
    }
    bail!("it holds no kontiki binary: name a package that `make dist` has built")
}

fn unpack_deb(package: &Path) -> Result<TempPath> {
    let mut command = Command::new("dpkg-deb");
    command.arg("--fsys-tarfile").arg(std::path::absolute(package)?);
    let started = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child = started.context("unpacking a .deb needs dpkg-deb: install dpkg, or name the tarball")?;
    let unpacked = unpack(child.stdout.take().context("dpkg-deb has no output")?);
    // It ends when its output is closed.
    child.wait()?;
    unpacked
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn elf(machine: u8) -> Vec<u8> {
        [ELF, &[0; 14], &[machine, 0], b"the rest"].concat()
    }

    fn tarball(path: &str, content: &[u8]) -> Vec<u8> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::none()));
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, content).unwrap();
        archive.into_inner().unwrap().finish().unwrap()
    }

    fn opened(content: &[u8]) -> Result<(&'static str, Vec<u8>), String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, content).unwrap();
        let binary = open(file.path(), Some(&Digest::of_file(file.path()).unwrap())).map_err(|it| format!("{it:#}"))?;
        assert_eq!(binary.digest, Digest::of_file(&binary.path).unwrap());
        Ok((binary.architecture, fs::read(&binary.path).unwrap()))
    }

    #[test]
    fn the_binary_and_its_architecture_are_found() {
        assert_eq!(opened(&elf(62)), Ok(("amd64", elf(62))));
        assert_eq!(opened(&tarball("kontiki-1.0.0-linux-arm64/kontiki", &elf(183))), Ok(("arm64", elf(183))));
    }

    #[test]
    fn what_is_no_package_is_refused() {
        let whole = tarball("kontiki-1/kontiki", &[elf(62), vec![0; 4096]].concat());
        for (content, why) in [
            (Vec::new(), "neither a .deb"),
            (elf(243), "neither amd64 nor arm64"),
            (tarball("other/program", &elf(62)), "holds no kontiki"),
            (tarball("kontiki-1/kontiki", b"#!/bin/sh"), "neither amd64 nor arm64"),
            (whole[..2000].to_vec(), "cannot unpack"),
        ] {
            assert!(opened(&content).unwrap_err().contains(why), "{why}");
        }
    }

    #[test]
    fn the_checksum_must_be_known_and_right() {
        let dir = tempfile::tempdir().unwrap();
        let package = dir.path().join("kontiki");
        fs::write(&package, elf(62)).unwrap();
        let refusal = || format!("{:#}", open(&package, None).unwrap_err());
        assert!(refusal().contains("give --sha256"));
        let sums = format!("{}  other\n{} *kontiki\r\n", "0".repeat(64), Digest::of_file(&package).unwrap());
        fs::write(dir.path().join(SUMS), sums).unwrap();
        open(&package, None).unwrap();
        fs::write(&package, elf(183)).unwrap();
        assert!(refusal().contains("copy it again"));
    }
}
