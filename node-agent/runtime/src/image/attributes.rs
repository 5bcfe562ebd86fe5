//! A file's owner, mode, modification time and extended attributes.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, PermissionsExt, lchown},
    path::Path,
};

use rustix::{
    fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags},
    io::Errno,
};

/// Linux's limit for the list of names, and for a value.
const XATTR_MAX: usize = 64 * 1024;

#[derive(Debug, Clone)]
pub(super) struct Attributes {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
    pub(super) mtime: Timespec,
    /// Names and values.
    pub(super) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Attributes {
    /// Those of `path` itself, even if it is a symbolic link.
    pub(super) fn of(path: &Path, metadata: &fs::Metadata) -> io::Result<Self> {
        let mut buffer = vec![0; XATTR_MAX];
        let names = match rustix::fs::llistxattr(path, &mut buffer[..]) {
            Err(Errno::OPNOTSUPP) => Vec::new(),
            length => buffer[..length?].to_vec(),
        };
        let mut xattrs = Vec::new();
        for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
            let length = rustix::fs::lgetxattr(path, name, &mut buffer[..])?;
            xattrs.push((name.to_vec(), buffer[..length].to_vec()));
        }
        let mtime = Timespec { tv_sec: metadata.mtime(), tv_nsec: metadata.mtime_nsec() };
        Ok(Self { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() & 0o7777, mtime, xattrs })
    }

    /// Gives them to `path` itself, even if it is a symbolic link.
    pub(super) fn apply(&self, path: &Path) -> io::Result<()> {
        let present = fs::symlink_metadata(path)?;
        // The owner first, and only if it differs: setting it clears setuid bits and file capabilities.
        if (present.uid(), present.gid()) != (self.uid, self.gid) {
            lchown(path, Some(self.uid), Some(self.gid))?;
        }
        // Attributes of overlayfs itself would let an image play with the layers below it.
        let is_allowed = |name: &[u8]| !name.starts_with(b"trusted.") && !name.starts_with(b"user.overlay.");
        for (name, value) in self.xattrs.iter().filter(|(name, _)| is_allowed(name)) {
            match rustix::fs::lsetxattr(path, name.as_slice(), value, XattrFlags::empty()) {
                // Labels of security modules and file systems without attributes: the file works without.
                Ok(()) | Err(Errno::OPNOTSUPP | Errno::PERM | Errno::INVAL) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if !present.is_symlink() {
            fs::set_permissions(path, fs::Permissions::from_mode(self.mode))?;
        }
        set_time(path, self.mtime)
    }
}

pub(super) fn set_time(path: &Path, time: Timespec) -> io::Result<()> {
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
