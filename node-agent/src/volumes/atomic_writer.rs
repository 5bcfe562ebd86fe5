//! The atomic writer for volume content. Readers follow the links `key -> ..data/key` and `..data -> ..<time>`; an
//! update writes a new timestamped directory and swaps `..data` with a rename.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};

use linux::files::remove_all;
use rustix::fs::{CWD, RenameFlags};

use super::payload::{File, Payload};

pub(super) const DATA: &str = "..data";
const NEW_DATA: &str = "..data_tmp";
const NEW_DIRECTORY: &str = "..directory_tmp";

/// Whether the volume was written at least once.
pub(super) fn has_content(target: &Path) -> bool {
    target.join(DATA).exists()
}

/// Brings the directory `target` to `payload`; writes nothing when it is there already. With `fs_group` the files
/// belong to that group and are readable by it.
pub(super) fn write(target: &Path, payload: &Payload, fs_group: Option<u32>) -> io::Result<()> {
    let present = fs::read_link(target.join(DATA)).ok();
    if present.as_ref().is_some_and(|directory| is_same(&target.join(directory), payload)) {
        return link(target, target, Path::new(""), fs_group);
    }
    let name = jiff::Timestamp::now().strftime("..%Y_%m_%d_%H_%M_%S.%N").to_string();
    if let Err(error) = publish(target, &name, payload, fs_group) {
        // Otherwise every retry on a full disk would leave another directory.
        remove_all(&target.join(name))?;
        return Err(error);
    }
    link(target, target, Path::new(""), fs_group)?;
    present.map_or(Ok(()), |old| remove_all(&target.join(old)))
}

fn publish(target: &Path, name: &str, payload: &Payload, fs_group: Option<u32>) -> io::Result<()> {
    let version = target.join(name);
    create_directory(&version, fs_group)?;
    for (path, file) in payload {
        write_file(&version, path, file, fs_group)?;
    }
    remove_all(&target.join(NEW_DATA))?;
    symlink(name, target.join(NEW_DATA))?;
    lchown(target.join(NEW_DATA), None, fs_group)?;
    fs::rename(target.join(NEW_DATA), target.join(DATA))
}

fn create_directory(path: &Path, fs_group: Option<u32>) -> io::Result<()> {
    fs::create_dir(path)?;
    chown(path, None, fs_group)?;
    fs::set_permissions(path, fs::Permissions::from_mode(if fs_group.is_some() { 0o2755 } else { 0o755 }))
}

fn write_file(version: &Path, path: &str, file: &File, fs_group: Option<u32>) -> io::Result<()> {
    let full = version.join(path);
    let mut directory = version.to_owned();
    let mut parts: Vec<&str> = path.split('/').collect();
    parts.pop();
    for part in parts {
        directory.push(part);
        if !directory.exists() {
            create_directory(&directory, fs_group)?;
        }
    }
    fs::write(&full, &file.content)?;
    chown(&full, file.user, fs_group)?;
    let mode = if fs_group.is_some() { file.mode | 0o440 } else { file.mode };
    fs::set_permissions(&full, fs::Permissions::from_mode(mode))
}

/// Makes the links in `directory` match the entries of `..data/<relative>`. Real files and directories are mount
/// points: they stay, and the directories among them get links of their own.
fn link(target: &Path, directory: &Path, relative: &Path, fs_group: Option<u32>) -> io::Result<()> {
    let mut wanted = BTreeSet::new();
    let content = target.join(DATA).join(relative);
    if content.is_dir() {
        wanted = fs::read_dir(content)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
    }
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        if directory == target && name.as_encoded_bytes().starts_with(b"..") {
            continue;
        }
        let is_wanted = wanted.remove(&name);
        if kind.is_dir() {
            link(target, &entry.path(), &relative.join(name), fs_group)?;
        } else if kind.is_symlink() && !is_wanted {
            fs::remove_file(entry.path())?;
        }
    }
    let up: PathBuf = relative.components().map(|_| "..").collect();
    for name in wanted {
        symlink(up.join(DATA).join(relative).join(&name), directory.join(&name))?;
        lchown(directory.join(&name), None, fs_group)?;
    }
    Ok(())
}

/// Creates a mount point inside the volume, which containers see read-only. It is outside the timestamped
/// directory, because removing that at the next update would detach the mount.
pub(super) fn create_mount_point(target: &Path, path: &Path, is_file: bool, fs_group: Option<u32>) -> io::Result<()> {
    let mut relative = PathBuf::new();
    for part in path.components() {
        relative.push(part);
        let full = target.join(&relative);
        let is_leaf_file = is_file && relative == path;
        match fs::symlink_metadata(&full) {
            // A directory of the content becomes a real directory of links, without a moment in which it is missing.
            Ok(found) if found.is_symlink() && full.is_dir() && !relative.starts_with(DATA) => {
                let new = target.join(NEW_DIRECTORY);
                remove_all(&new)?;
                create_directory(&new, fs_group)?;
                link(target, &new, &relative, fs_group)?;
                rustix::fs::renameat_with(CWD, &new, CWD, &full, RenameFlags::EXCHANGE)?;
                fs::remove_file(new)?;
            }
            Ok(_) => {}
            Err(_) if is_leaf_file => fs::write(&full, "")?,
            Err(_) => create_directory(&full, fs_group)?,
        }
    }
    Ok(())
}

fn is_same(version: &Path, payload: &Payload) -> bool {
    let mut files = 0;
    let mut pending = vec![version.to_owned()];
    while let Some(directory) = pending.pop() {
        let Ok(entries) = fs::read_dir(&directory) else { return false };
        for entry in entries.flatten() {
            let Ok(kind) = entry.file_type() else { return false };
            match kind.is_dir() {
                true => pending.push(entry.path()),
                false => files += 1,
            }
        }
    }
    files == payload.len()
        && payload.iter().all(|(path, file)| fs::read(version.join(path)).is_ok_and(|content| content == file.content))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    fn payload(files: &[(&str, &str)]) -> Payload {
        let file = |content: &str| File { content: content.as_bytes().to_vec(), mode: 0o640, user: None };
        files.iter().map(|(path, content)| ((*path).to_owned(), file(content))).collect()
    }

    #[test]
    fn swaps_all_files_at_once_and_cleans_up() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().to_owned();
        write(&target, &payload(&[("a", "1"), ("sub/b", "2")]), None).unwrap();
        assert_eq!(fs::read_to_string(target.join("a")).unwrap(), "1");
        assert_eq!(fs::read_to_string(target.join("sub/b")).unwrap(), "2");
        assert_eq!(fs::read_link(target.join("a")).unwrap(), Path::new("..data/a"));
        assert_eq!(fs::metadata(target.join("a")).unwrap().permissions().mode() & 0o777, 0o640);
        let first = fs::read_link(target.join(DATA)).unwrap();

        write(&target, &payload(&[("a", "1"), ("sub/b", "2")]), None).unwrap();
        assert_eq!(fs::read_link(target.join(DATA)).unwrap(), first, "nothing changed, nothing is written");

        write(&target, &payload(&[("a", "3"), ("c", "4")]), None).unwrap();
        assert_eq!(fs::read_to_string(target.join("a")).unwrap(), "3");
        assert_eq!(fs::read_to_string(target.join("c")).unwrap(), "4");
        assert!(fs::symlink_metadata(target.join("sub")).is_err(), "the link of a vanished entry is gone");
        assert!(!target.join(first).exists(), "the old version is gone");
    }

    #[test]
    fn mount_points_outlive_updates_and_hide_no_content() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path();
        write(target, &payload(&[("conf.d/a", "1"), ("conf.d/b", "2")]), None).unwrap();
        create_mount_point(target, Path::new("conf.d/tls/keys"), false, None).unwrap();
        create_mount_point(target, Path::new("extra.conf"), true, None).unwrap();
        let inodes = || ["conf.d/tls/keys", "extra.conf"].map(|path| fs::metadata(target.join(path)).unwrap().ino());
        let before = inodes();
        assert_eq!(fs::read_to_string(target.join("conf.d/b")).unwrap(), "2");

        write(target, &payload(&[("conf.d/a", "3"), ("conf.d/c", "4")]), None).unwrap();
        assert_eq!(inodes(), before);
        assert!(target.join("conf.d/tls/keys").is_dir() && target.join("extra.conf").is_file());
        assert_eq!(fs::read_to_string(target.join("conf.d/a")).unwrap(), "3");
        assert_eq!(fs::read_to_string(target.join("conf.d/c")).unwrap(), "4");
        assert!(fs::symlink_metadata(target.join("conf.d/b")).is_err());
    }

    #[test]
    fn the_group_may_read() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = payload(&[("a", "1")]);
        files.get_mut("a").unwrap().mode = 0o400;
        write(dir.path(), &files, Some(1234)).unwrap();
        let metadata = fs::metadata(dir.path().join("a")).unwrap();
        assert_eq!((metadata.gid(), metadata.permissions().mode() & 0o777), (1234, 0o440));
    }
}
