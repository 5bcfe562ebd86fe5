//! Mounts block devices and directories with a volume's options, and formats blank devices. All functions block.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use linux::mount_point;
use nix::mount::MsFlags;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::program::Program;
use crate::volumes::{AtPath as _, VolumeError, unmet};

pub(in crate::volumes) const MKFS_EXT4: Program = Program { name: "mkfs.ext4", package: "e2fsprogs" };
const BLKID: Program = Program { name: "blkid", package: "util-linux" };
pub(in crate::volumes) const FORMAT_TIMEOUT: Duration = Duration::from_secs(600);
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_POLL: Duration = Duration::from_millis(20);
/// The bytes at each end of a device that must be zero for it to count as blank, and the number of samples in between.
const BLANK_ENDS: u64 = 8 << 20;
const BLANK_SAMPLES: u64 = 1024;
const SAMPLE: u64 = 64 << 10;

/// The options that belong to a mount and not to its file system.
const FLAGS: [(&str, MsFlags); 14] = [
    ("ro", MsFlags::MS_RDONLY),
    ("noatime", MsFlags::MS_NOATIME),
    ("nodev", MsFlags::MS_NODEV),
    ("nodiratime", MsFlags::MS_NODIRATIME),
    ("noexec", MsFlags::MS_NOEXEC),
    ("nosuid", MsFlags::MS_NOSUID),
    ("relatime", MsFlags::MS_RELATIME),
    ("strictatime", MsFlags::MS_STRICTATIME),
    ("defaults", MsFlags::empty()),
    ("rw", MsFlags::empty()),
    ("dev", MsFlags::empty()),
    ("exec", MsFlags::empty()),
    ("suid", MsFlags::empty()),
    ("_netdev", MsFlags::empty()),
];

/// Splits options into flags and the file system's own.
fn parse(options: &[String]) -> (MsFlags, Vec<&str>) {
    let (mut flags, mut others) = (MsFlags::empty(), Vec::new());
    for option in options.iter().flat_map(|option| option.split(',')).filter(|option| !option.is_empty()) {
        match FLAGS.iter().find(|(name, _)| *name == option) {
            Some((_, flag)) => flags |= *flag,
            None => others.push(option),
        }
    }
    (flags, others)
}

/// Mounts the file system on a device.
pub(in crate::volumes) fn mount(
    device: &Path,
    target: &Path,
    fs_type: &str,
    options: &[String],
) -> Result<(), VolumeError> {
    let (flags, others) = parse(options);
    nix::mount::mount(Some(device), target, Some(fs_type), flags, Some(others.join(",").as_str())).map_err(|error| {
        let (device, options) = (device.display(), options.join(","));
        unmet(format!(
            "cannot mount {device} as {fs_type} with the options {options:?}: {error}; check mountOptions, and `dmesg` on the node"
        ))
    })
}

/// Waits until no file system is mounted from the device anywhere, for at most [`RELEASE_TIMEOUT`].
pub(in crate::volumes) fn wait_until_unused(device: &Path) {
    let is_used = || rustix::fs::open(device, OFlags::EXCL | OFlags::CLOEXEC, Mode::empty()).err() == Some(Errno::BUSY);
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while is_used() && Instant::now() < deadline {
        #[allow(
            clippy::disallowed_methods,
            reason = "it has a thread of its own, and the kernel has no event for this"
        )]
        std::thread::sleep(RELEASE_POLL);
    }
}

/// Bind-mounts a directory, unless something is mounted at the target.
pub(in crate::volumes) fn bind(directory: &Path, target: &Path, options: &[String]) -> Result<(), VolumeError> {
    let (flags, others) = parse(options);
    if let Some(option) = others.first() {
        return Err(unmet(format!("the mount option {option:?} does not apply to a directory: remove it")));
    }
    mount_point::bind(directory, target).at_path(directory)?;
    if flags.is_empty() {
        return Ok(());
    }
    let flags = flags | MsFlags::MS_BIND | MsFlags::MS_REMOUNT;
    let remounted = nix::mount::mount(None::<&str>, target, None::<&str>, flags, None::<&str>);
    remounted.map_err(io::Error::from).at_path(target)
}

/// Mounts a device that belongs to the user, after formatting it if it is blank. `fs_type` may be empty.
pub(in crate::volumes) fn format_and_mount(
    device: &Path,
    target: &Path,
    fs_type: &str,
    options: &[String],
) -> Result<(), VolumeError> {
    if mount_point::is_mounted(target).at_path(target)? {
        return Ok(());
    }
    let name = device.display();
    if is_blank(device).at_path(device)? {
        if parse(options).0.contains(MsFlags::MS_RDONLY) {
            return Err(unmet(format!("{name} is blank, and a read-only volume is not formatted: remove readOnly")));
        }
        format(device, fs_type)?;
    }
    let mut probe = BLKID.command()?;
    // The code is 2 if nothing is recognised.
    let found =
        BLKID.run(probe.args(["-p", "-s", "TYPE", "-o", "value"]).arg(device), PROBE_TIMEOUT)?.require(&[0, 2])?;
    match found.output.as_str() {
        "" => Err(unmet(format!(
            "{name} holds data but no file system, so it is not formatted: if the data is not needed, run mkfs on it yourself"
        ))),
        found if fs_type.is_empty() || found == fs_type => mount(device, target, found, options),
        found => Err(unmet(format!("{name} holds {found}, not {fs_type}, so it is not formatted: correct fsType"))),
    }
}

fn format(device: &Path, fs_type: &str) -> Result<(), VolumeError> {
    let (program, arguments): (Program, &[&str]) = match fs_type {
        "" | "ext4" => (MKFS_EXT4, &["-q", "-m0"]),
        "ext3" => (Program { name: "mkfs.ext3", package: "e2fsprogs" }, &["-q", "-m0"]),
        "xfs" => (Program { name: "mkfs.xfs", package: "xfsprogs" }, &["-q"]),
        "btrfs" => (Program { name: "mkfs.btrfs", package: "btrfs-progs" }, &["-q"]),
        other => {
            return Err(unmet(format!(
                "cannot create {other:?}: use the fsType ext4, ext3, xfs or btrfs, or run mkfs"
            )));
        }
    };
    program.run(program.command()?.args(arguments).arg(device), FORMAT_TIMEOUT)?.require(&[0]).map(drop)
}

/// Whether both ends of the device and samples of the rest are zeros. A missing signature is not enough: raw and encrypted
/// data have none.
fn is_blank(device: &Path) -> io::Result<bool> {
    let mut file = File::open(device)?;
    let size = file.seek(SeekFrom::End(0))?;
    let ends = (0..BLANK_ENDS / SAMPLE).flat_map(|index| [index * SAMPLE, size.saturating_sub((index + 1) * SAMPLE)]);
    let samples = (0..BLANK_SAMPLES).map(|index| size / BLANK_SAMPLES * index);
    for offset in ends.chain(samples) {
        let mut bytes = vec![0; usize::try_from(SAMPLE.min(size.saturating_sub(offset))).unwrap_or(0)];
        file.read_exact_at(&mut bytes, offset)?;
        if bytes != vec![0; bytes.len()] {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::super::loop_device::LoopDevice;
    use super::*;

    const SIZE: u64 = 32 << 20;

    #[test]
    fn only_a_blank_device_is_formatted() {
        let dir = tempfile::tempdir().unwrap();
        let (image, target) = (dir.path().join("disk"), dir.path().join("mounted"));
        std::fs::create_dir(&target).unwrap();
        File::create(&image).unwrap().set_len(SIZE).unwrap();
        let device = LoopDevice::attach(&image, false).unwrap();
        let raw = File::options().write(true).open(&device.path).unwrap();
        let refusal = |fs_type: &str, options: &[String]| {
            format_and_mount(&device.path, &target, fs_type, options).unwrap_err().to_string()
        };
        for offset in [0, SIZE / 2, SIZE - 4] {
            raw.write_all_at(b"data", offset).unwrap();
            assert!(refusal("", &[]).contains("holds data but no file system"), "{offset}");
            raw.write_all_at(&[0; 4], offset).unwrap();
        }
        drop(raw);
        assert!(refusal("", &["ro".to_owned()]).contains("a read-only volume is not formatted"));
        assert!(is_blank(&device.path).unwrap());

        format_and_mount(&device.path, &target, "", &["noatime,commit=9".to_owned()]).unwrap();
        std::fs::write(target.join("file"), "kept").unwrap();
        mount_point::unmount(&target).unwrap();
        assert!(refusal("xfs", &[]).contains("holds ext4, not xfs"));
        format_and_mount(&device.path, &target, "ext4", &[]).unwrap();
        let content = std::fs::read_to_string(target.join("file"));
        mount_point::unmount(&target).unwrap();
        assert_eq!(content.unwrap(), "kept");
    }
}
