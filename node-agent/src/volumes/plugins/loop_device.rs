//! Loop devices. The kernel is their only record, so any agent finds those of an earlier one. All functions block.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode};
use rustix::io::Errno;
use sys::loop_device as ioctl;

const CONTROL: &str = "/dev/loop-control";
/// How often an unused device may be taken by somebody else first.
const ATTEMPTS: usize = 100;

/// A loop device, which stays attached at least as long as this value lives.
#[derive(Debug)]
pub(in crate::volumes) struct LoopDevice {
    pub(in crate::volumes) path: PathBuf,
    file: File,
}

impl LoopDevice {
    /// The device that `image` is attached to.
    pub(in crate::volumes) fn find(image: &Path) -> io::Result<Option<Self>> {
        let wanted = fs::metadata(image)?;
        // The path is that of the mount namespace in which the file was attached, so only its last part is compared.
        for (name, _) in attached()?.into_iter().filter(|(_, file)| file.file_name() == image.file_name()) {
            match Self::open(&name).and_then(|device| Ok((ioctl::attached_file(&device.file)?, device))) {
                Ok((identity, device)) if identity == (wanted.dev(), wanted.ino()) => return Ok(Some(device)),
                Err(error) if !is_detached(&error) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(None)
    }

    /// Attaches `image` unless it is attached: two devices for one file system would destroy it. The device of a file system
    /// is detached when that is unmounted; that of a block volume stays until [`Self::detach`].
    pub(in crate::volumes) fn attach(image: &Path, is_block: bool) -> io::Result<Self> {
        if is_block { Self::attach_with(image, 512, 0) } else { Self::attach_with(image, 4096, ioctl::AUTOCLEAR) }
    }

    pub(super) fn attach_with(image: &Path, block_size: u32, flags: u32) -> io::Result<Self> {
        if let Some(device) = Self::find(image)? {
            return Ok(device);
        }
        let file = File::options().read(true).write(true).open(image)?;
        let control = File::open(CONTROL)?;
        for _ in 0..ATTEMPTS {
            let device = Self::open(&format!("loop{}", ioctl::free_number(&control)?));
            let attach = |it: Self| ioctl::attach(&it.file, &file, block_size, flags | ioctl::DIRECT_IO).map(|()| it);
            match device.and_then(attach) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy || is_detached(&error) => {}
                result => return result,
            }
        }
        Err(io::Error::other("every unused loop device was taken by another process"))
    }

    /// Makes the device as large as its file.
    pub(in crate::volumes) fn update_size(&self) -> io::Result<()> {
        ioctl::update_size(&self.file)
    }

    /// Detaches the device now, or when its last user closes it.
    pub(in crate::volumes) fn detach(self) -> io::Result<()> {
        self.file.sync_all()?;
        ioctl::detach(&self.file)
    }

    fn open(name: &str) -> io::Result<Self> {
        let path = device_file(name)?;
        Ok(Self { file: File::options().read(true).write(true).open(&path)?, path })
    }
}

/// The file in `/dev` of a block device. It is created if it is missing, as it is in a container.
pub(in crate::volumes) fn device_file(name: &str) -> io::Result<PathBuf> {
    let path = Path::new("/dev").join(name);
    if !path.exists() {
        let numbers = fs::read_to_string(format!("/sys/block/{name}/dev"))?;
        let numbers = numbers.trim().split_once(':').and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
        let (major, minor) = numbers.ok_or_else(|| io::Error::other(format!("{name} has no device number")))?;
        let mode = Mode::RUSR | Mode::WUSR;
        match rustix::fs::mknodat(CWD, &path, FileType::BlockDevice, mode, rustix::fs::makedev(major, minor)) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(path)
}

/// Why this node has no loop devices, if it has none.
pub(in crate::volumes) fn unavailable() -> Option<String> {
    File::open(CONTROL).err().map(|error| format!("cannot open {CONTROL}: {error}; run `modprobe loop`"))
}

fn is_detached(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::NXIO)
}

/// The name and file of each attached device.
fn attached() -> io::Result<Vec<(String, PathBuf)>> {
    let names = fs::read_dir("/sys/block")?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let with_file = |name: String| {
        let file = fs::read(format!("/sys/block/{name}/loop/backing_file")).ok()?;
        Some((name, PathBuf::from(String::from_utf8_lossy(&file).trim_end_matches('\n'))))
    };
    Ok(names.filter(|name| name.starts_with("loop")).filter_map(with_file).collect())
}

/// Detaches the loop devices of all local volumes below `directory`, whose pods must have ended. The volumes keep their data.
pub fn detach_loop_devices(directory: &Path) -> io::Result<()> {
    let (Ok(directory), Ok(attached)) = (directory.canonicalize(), attached()) else { return Ok(()) };
    let detach = |device: LoopDevice| {
        // A disk that has failed or lost its power cannot be flushed, and must be released all the same.
        device.file.sync_all().ok();
        ioctl::detach(&device.file)
    };
    let detach_with_content = |device: LoopDevice| {
        // The image in a wrapper has no path.
        let number = device.file.metadata()?.rdev();
        let others = attached.iter().filter(|(_, file)| file.parent() == Some(Path::new("/")));
        let is_inside = |it: &LoopDevice| ioctl::attached_file(&it.file).is_ok_and(|(disk, _)| disk == number);
        others.filter_map(|(name, _)| LoopDevice::open(name).ok()).filter(is_inside).try_for_each(detach)?;
        detach(device)
    };
    for (_, image) in attached.iter().filter(|(_, file)| file.starts_with(&directory)) {
        // Looked up again by its file: the device's number may belong to somebody else by now.
        match LoopDevice::find(image).and_then(|device| device.map_or(Ok(()), detach_with_content)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound && !is_detached(&error) => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}
