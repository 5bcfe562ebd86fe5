//! The directory that holds a node's local volumes. All functions block.
//!
//! | file | is |
//! |---|---|
//! | `pool` | the pool's random ID |
//! | `HANDLE.ext4`, `HANDLE.block`, `HANDLE.dir` | a volume's data; it gets this name only when it is complete |
//! | `HANDLE.ext4-xfs`, `HANDLE.block-xfs` | in their place, a [`wrapper`] with the image in it: format 17 |
//! | `wraps` | is left by releases up to 0.5.0, and means nothing |
//! | `HANDLE.borrows` | says that a wrapper may have room to give back |
//! | `HANDLE.reading` | says that a backup reads the volume in place. Mounting the volume removes it |
//! | `HANDLE.new` | a volume that is being created. It is the only file that is ever formatted |
//! | `HANDLE.used` | says that pods may have written to the volume, so it is never created again. It holds the claim's name |
//! | `HANDLE.grow` | says that the image may be larger than its device or file system |
//! | `HANDLE.sparse` | says that the volume's room is not reserved, and must be before a pod gets it (docs/decisions/0142) |
//! | `HANDLE.shares` | says that a snapshot shares blocks with its volume, which needs new ones to overwrite them |
//! | `HANDLE.work` | the directory of a task that works on the volume |
//! | `HANDLE.trash` | without `HANDLE.used`, says that the volume is in the [`trash`], and describes it: format 30 |
//! | `HANDLE.erasing` | what is left of a directory whose [`erasure`] has begun |
//! | `trash-clock` | the seconds that have passed for the trash |
//! | `deleted` | the [`tombstones`] |

mod erasure;
pub(in crate::volumes) mod trash;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use apimachinery::collect::CollectMap as _;
use apimachinery::quantity::Quantity;
use kontiki_api::local_storage::{Form, SNAPSHOT_PREFIX, Stored, image_size};
use linux::files::{create_private_directory, paths_in, remove_all};
use ring::rand::SystemRandom;
use rustix::fs::{Advice, Mode, OFlags};

use super::super::loop_device::LoopDevice;
use super::image::{self, Image};
use super::wrapper::{self, Wrapper, punch, reserve};
use super::{ROOT_MODE, ext4, tombstones};
use crate::volumes::{AtPath as _, VolumeError, unmet};

const ID: &str = "pool";
const TOMBSTONES: &str = "deleted";
/// Images leave 15% of the disk free, or this much if that is less. Both are above the default eviction threshold.
const KEPT_FREE_MAX: u64 = 6 << 30;

#[derive(Debug, Clone)]
pub(in crate::volumes) struct Pool {
    directory: PathBuf,
    /// Whether a new volume is to have a wrapper where it needs one.
    wraps: bool,
    /// The bytes of a new image that need not be free yet. With any, the image is sparse.
    pub(in crate::volumes) credit: u64,
}

const FORMS: [Form; 3] = [Form::FileSystem, Form::Block, Form::Directory];

fn extension(form: Form) -> &'static str {
    match form {
        Form::FileSystem => "ext4",
        Form::Block => "block",
        Form::Directory => "dir",
    }
}

fn wrapped_extension(form: Form) -> String {
    format!("{}-xfs", extension(form))
}

impl Pool {
    pub(in crate::volumes) fn of(state_dir: &Path) -> Self {
        Self { directory: state_dir.join("local-volumes"), wraps: true, credit: 0 }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(in crate::volumes) fn wrapping(self, wraps: bool) -> Self {
        Self { wraps, ..self }
    }

    pub(in crate::volumes) fn file(&self, handle: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("{handle}.{extension}"))
    }

    /// The handle and the path of each file with this extension.
    pub(in crate::volumes) fn files(&self, extension: &str) -> Vec<(String, PathBuf)> {
        let own = paths_in(&self.directory).filter(|path| path.extension().is_some_and(|it| it == extension));
        own.filter_map(|path| Some((path.file_stem()?.to_str()?.to_owned(), path))).collect()
    }

    /// The volumes and snapshots, without those in the trash.
    pub(in crate::volumes) fn stored(&self) -> BTreeMap<String, Stored> {
        let of_form = |form: Form| {
            self.files(extension(form)).into_iter().chain(self.files(&wrapped_extension(form))).map(
                move |(handle, _)| {
                    let claim = fs::read_to_string(self.file(&handle, "used")).unwrap_or_default();
                    (handle, Stored { form, claim })
                },
            )
        };
        FORMS.into_iter().flat_map(of_form).filter(|(handle, _)| !self.is_in_trash(handle)).collect_map()
    }

    fn volume(&self, handle: &str, form: Form) -> Volume {
        Volume { pool: self.clone(), handle: handle.to_owned(), form }
    }

    pub(in crate::volumes) fn has_reflinks(&self) -> bool {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let file = || rustix::fs::open(&self.directory, flags, Mode::empty());
        file().and_then(|one| rustix::fs::ioctl_ficlone(one, file()?)).is_ok()
    }

    /// The bytes that volumes may yet need for overwriting what they share with snapshots.
    fn shared_bytes(&self) -> u64 {
        let bytes = |(_, path): (String, PathBuf)| fs::read_to_string(path).ok()?.parse::<u64>().ok();
        self.files("shares").into_iter().filter_map(bytes).sum()
    }

    /// The bytes that sparse images need before a pod gets them, and that no other image of their claims holds for them.
    pub(in crate::volumes) fn owed_bytes(&self) -> u64 {
        let owed = |(handle, stored): (String, Stored)| {
            let volume = self.volume(&handle, stored.form);
            let is_owed = volume.is_sparse() && volume.formers(&stored.claim).next().is_none();
            let file = fs::metadata(volume.path()).ok().filter(|_| is_owed)?;
            Some(file.len().saturating_sub(file.blocks() * 512))
        };
        self.stored().into_iter().filter_map(owed).sum()
    }

    /// Whether so many bytes are free without touching the trash. This is for work that can do without them.
    pub(in crate::volumes) fn has_room(&self, bytes: u64) -> bool {
        self.available(0).is_ok_and(|available| bytes <= available)
    }

    /// Fails unless so many bytes are free, or can be freed from the trash. A request that cannot be met leaves the trash alone.
    pub(in crate::volumes) fn require_room(&self, bytes: u64) -> Result<(), VolumeError> {
        let available_now = || self.available(0).at_path(&self.directory);
        let mut available = available_now()?;
        if bytes > available {
            available = available.saturating_add(self.trash_usage().bytes.unsigned_abs());
            if bytes <= available {
                self.make_room(&|| !self.has_room(bytes));
                available = available_now()?;
            }
        }
        if bytes <= available {
            return Ok(());
        }

        let text = |bytes: u64| Quantity::from_bytes(i64::try_from(bytes >> 20 << 20).unwrap_or(i64::MAX));
        let (needed, available, directory) = (text(bytes), text(available), self.directory.display());
        Err(unmet(format!(
            "the volume needs {needed} in {directory}, which has room for {available}: free some space there"
        )))
    }

    fn sync(&self) -> io::Result<()> {
        crash_point();
        File::open(&self.directory)?.sync_all().inspect(|()| crash_point())
    }

    /// Removes a file of a volume, if it exists.
    fn remove(&self, handle: &str, extension: &str) -> io::Result<()> {
        let path = self.file(handle, extension);
        if path.try_exists()? {
            remove_all(&path)?;
            crash_point();
        }
        Ok(())
    }

    fn id(&self) -> io::Result<String> {
        fs::read_to_string(self.directory.join(ID)).map(|id| id.trim().to_owned())
    }

    /// Creates the pool if it is missing, and returns its ID.
    pub(in crate::volumes) fn open(&self) -> io::Result<String> {
        match self.id() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => return result,
        }
        create_private_directory(&self.directory)?;
        let random = ring::rand::generate::<[u8; 8]>(&SystemRandom::new());
        let id =
            format!("{:016x}", u64::from_le_bytes(random.map_err(|_| io::Error::other("no randomness"))?.expose()));
        let new = self.directory.join(".pool");
        let mut file = File::create(&new)?;
        writeln!(file, "{id}")?;
        file.sync_all()?;
        fs::rename(new, self.directory.join(ID))?;
        self.sync()?;
        File::open(self.directory.parent().unwrap_or(&self.directory))?.sync_all()?;
        Ok(id)
    }

    /// The bytes that new images may take, if the pool's own margin stays free, and `kept_free` of the agent's disk.
    pub(in crate::volumes) fn available(&self, kept_free: u64) -> io::Result<u64> {
        self.free(kept_free, |usable| (usable / 100 * 15).min(KEPT_FREE_MAX))
    }

    /// The bytes that a task may take for a while. They include the pool's margin, since images may have taken all else.
    pub(in crate::volumes) fn lendable(&self, kept_free: u64) -> io::Result<u64> {
        self.free(kept_free, |_| 0)
    }

    /// Whether it is on another disk than the agent's directory.
    pub(in crate::volumes) fn has_own_disk(&self) -> io::Result<bool> {
        // The subvolumes of one Btrfs differ in their device, and not in their size.
        let size = |path: &Path| rustix::fs::statvfs(path).map(|disk| disk.f_blocks);
        Ok(size(self.directory.parent().unwrap_or(&self.directory))? != size(&self.directory)?)
    }

    fn free(&self, kept_free: u64, margin_of: fn(u64) -> u64) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.directory)?;
        let kept_free = if self.has_own_disk()? { 0 } else { kept_free };
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        let usable = bytes(disk.f_blocks.saturating_sub(disk.f_bfree) + disk.f_bavail);
        Ok(bytes(disk.f_bavail).saturating_sub(margin_of(usable).max(kept_free)).saturating_sub(self.shared_bytes()))
    }

    /// The size of each image by its handle. Space that an image has given back through discards is reserved again,
    /// and a wrapper gives back what it has borrowed for an earlier agent. A wrapper counts with all that it takes of the disk.
    pub(in crate::volumes) fn reserve_images(&self) -> io::Result<BTreeMap<String, u64>> {
        let mut images = BTreeMap::new();
        for entry in fs::read_dir(&self.directory)?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let (Some((handle, "ext4" | "block")), Ok(image)) = (name.split_once('.'), entry.metadata()) else {
                continue;
            };
            if handle.starts_with(SNAPSHOT_PREFIX) || self.is_in_trash(handle) {
                continue;
            }
            if image.blocks() * 512 < image.len() && !self.file(handle, "sparse").exists() {
                let file = File::options().write(true).open(entry.path());
                if let Err(error) = file.and_then(|file| reserve(&file, 0..image.len())) {
                    tracing::debug!(image = name, %error, "cannot reserve the space of a local volume");
                }
            }
            images.insert(handle.to_owned(), image.len());
        }
        for form in [Form::FileSystem, Form::Block] {
            for (handle, path) in self.files(&wrapped_extension(form)) {
                if self.is_in_trash(&handle) {
                    continue;
                }
                let volume = self.volume(&handle, form);
                if volume.file("borrows").exists()
                    && !volume.file("work").exists()
                    && !volume.is_sparse()
                    && let Ok(image) = volume.image()
                {
                    volume.give_back(&image);
                }
                let bytes = |file: fs::Metadata| if volume.is_sparse() { file.len() } else { file.blocks() * 512 };
                images.insert(handle, fs::metadata(path).map_or(0, bytes) >> 20 << 20);
            }
        }
        Ok(images)
    }
}

/// Marks a moment at which tests cut the power.
fn crash_point() {
    #[cfg(test)]
    super::test_disk::pass_crash_point();
}

/// One volume of a pool. It need not exist.
#[derive(Debug, Clone)]
pub(in crate::volumes) struct Volume {
    pub(in crate::volumes) pool: Pool,
    pub(in crate::volumes) handle: String,
    pub(in crate::volumes) form: Form,
}

impl Volume {
    /// Its image, wrapper or directory.
    pub(in crate::volumes) fn path(&self) -> PathBuf {
        self.path_if(self.is_wrapped())
    }

    fn path_if(&self, is_wrapped: bool) -> PathBuf {
        if is_wrapped { self.file(&wrapped_extension(self.form)) } else { self.file(extension(self.form)) }
    }

    pub(in crate::volumes) fn is_wrapped(&self) -> bool {
        self.path_if(true).exists()
    }

    fn image_name(&self) -> String {
        format!("{}.{}", self.handle, extension(self.form))
    }

    pub(in crate::volumes) fn image(&self) -> Result<Image, VolumeError> {
        match self.is_wrapped() {
            true => Wrapper::open(&self.path(), &self.image_name()).map(Image::inside),
            false => Ok(Image::plain(&self.path())),
        }
    }

    pub(in crate::volumes) fn mark_borrowing(&self) -> Result<(), VolumeError> {
        self.mark("borrows")
    }

    /// Makes its wrapper, if it has one, take no more of the disk than it needs.
    pub(in crate::volumes) fn give_back(&self, image: &Image) {
        match image.wrapper.as_ref().map(Wrapper::give_back) {
            Some(Ok(true)) => drop(fs::remove_file(self.file("borrows"))),
            Some(Err(error)) => tracing::warn!(volume = self.handle, %error, "cannot settle a local volume's room"),
            Some(Ok(false)) | None => {}
        }
    }

    /// Returns a file that exists until the volume is next mounted.
    pub(in crate::volumes) fn begin_reading(&self) -> Result<PathBuf, VolumeError> {
        self.mark("reading").map(|()| self.file("reading"))
    }

    /// Tells a backup that reads the volume in place to end. Returns whether there may be one.
    pub(super) fn end_reading(&self) -> Result<bool, VolumeError> {
        let marker = self.file("reading");
        let existed = marker.exists();
        remove_all(&marker).map(|()| existed).at_path(&marker)
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.pool.file(&self.handle, extension)
    }

    /// Creates the volume if it was provisioned in this pool and has never existed. Lost data is never replaced by an
    /// empty volume.
    pub(in crate::volumes) fn create_if_new(
        &self,
        provisioned_in: Option<&str>,
        capacity: u64,
    ) -> Result<(), VolumeError> {
        if self.pool.is_in_trash(&self.handle) {
            return Err(VolumeError::Waiting("the volume has yet to be recovered from the node's trash".to_owned()));
        }
        let path = self.path();
        if path.try_exists().at_path(&path)? {
            return Ok(());
        }
        let is_ours = self.pool.id().is_ok_and(|id| provisioned_in == Some(id.as_str()));
        let tombstones = self.pool.directory.join(TOMBSTONES);
        if tombstones::contain(&tombstones, &self.handle).at_path(&tombstones)? {
            return Err(unmet(
                "the volume's data was deleted with its claim, which a restore of the cluster has brought back: run `kontiki \
                 volume restore`, or delete the claim and its pods to start with an empty volume",
            ));
        }
        if !is_ours || self.was_used() {
            return Err(unmet(format!(
                "the volume's data is missing: restore {}, or delete the claim and its pods to start with an empty volume",
                path.display()
            )));
        }
        let new = self.file("new");
        remove_all(&new).at_path(&new)?;
        let created = match self.form {
            Form::Directory => create_directory(&new).map(|()| false).at_path(&new),
            Form::FileSystem | Form::Block => self.create_image(&new, capacity).map(|image| image.wrapper.is_some()),
        };
        if created.is_err() {
            remove_all(&new).ok();
        }
        let path = self.path_if(created?);
        // `mark_used` makes the name durable.
        fs::rename(&new, &path).at_path(&path)
    }

    /// Makes `new` an image, or a wrapper with one.
    pub(in crate::volumes) fn create_image(&self, new: &Path, capacity: u64) -> Result<Image, VolumeError> {
        let size = image_size(capacity, self.form == Form::Block);
        self.pool.require_room(size.saturating_sub(self.pool.credit))?;
        let create_plain = || image::create_file(new, None)?.set_len(size).map(|()| Image::plain(new));
        let image = self.create_wrapped(new, size).map_or_else(create_plain, Ok).at_path(new)?;
        if self.form == Form::FileSystem {
            ext4::format(&image.path, capacity, self.pool.credit > 0)?;
        }
        let file = File::options().write(true).open(&image.path).at_path(new)?;
        let unreserved = if image.wrapper.is_some() || self.pool.credit > 0 { 0 } else { size };
        reserve(&file, 0..unreserved).and_then(|()| file.sync_all()).at_path(new)?;
        Ok(image)
    }

    /// Makes `new` a wrapper with an image of zeros, if the volume needs one and can have it.
    pub(in crate::volumes) fn create_wrapped(&self, new: &Path, size: u64) -> Option<Image> {
        if !self.pool.wraps || size < wrapper::IMAGE_LEAST || self.pool.has_reflinks() {
            return None;
        }
        let created = match wrapper::unavailable() {
            Some(why) => Err(unmet(why)),
            None => self.pool.require_room(wrapper::size_for(size).saturating_sub(self.pool.credit)),
        };
        let create = |()| Wrapper::create(new, &self.image_name(), size, self.form, self.pool.credit > 0);
        let created = created.and_then(create).inspect_err(|error| {
            tracing::warn!(volume = self.handle, %error, "a local volume gets no wrapper, so its backups will copy it");
            remove_all(new).ok();
        });
        created.ok().map(Image::inside)
    }

    pub(in crate::volumes) fn is_sparse(&self) -> bool {
        self.file("sparse").exists()
    }

    /// The images that the claim has had before this one, and that still have their room.
    fn formers(&self, claim: &str) -> impl Iterator<Item = Self> {
        let all = self.pool.stored().into_iter().filter(move |(_, it)| it.claim == claim && it.form == self.form);
        all.map(|(handle, _)| self.pool.volume(&handle, self.form))
            .filter(|it| it.form != Form::Directory && !it.handle.starts_with(SNAPSHOT_PREFIX) && !it.is_sparse())
    }

    /// The bytes that the claim's former images have reserved and never written.
    pub(in crate::volumes) fn room_of_formers(&self, claim: &str) -> u64 {
        let unwritten = |former: Self| -> io::Result<u64> {
            let file = File::open(former.path())?;
            let written = image::extents(&file)?.iter().map(|(start, end)| end - start).sum();
            Ok((file.metadata()?.blocks() * 512).saturating_sub(written))
        };
        self.formers(claim).flat_map(unwritten).sum()
    }

    /// Frees what has never been written, unless the volume is in use.
    fn make_sparse(&self) -> io::Result<()> {
        let turn = File::open(self.file("used"))?;
        if turn.try_lock().is_err() || self.file("work").exists() || LoopDevice::find(&self.path())?.is_some() {
            return Ok(());
        }
        self.free_unwritten()
    }

    /// Frees the blocks of an unused image that are only reserved.
    fn free_unwritten(&self) -> io::Result<()> {
        let file = File::options().write(true).open(self.path())?;
        self.mark("sparse").map_err(io::Error::other)?;
        // Reserved blocks that are in the page cache pass for written ones.
        rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
        let written = image::extents(&file)?.into_iter().map(|(start, end)| start..end);
        wrapper::around(&file, written, punch).and_then(|()| file.sync_all())
    }

    /// Reserves a sparse volume, if need be with the room of its claim's former images. It keeps its room while the result is open.
    pub(super) fn take_room(&self, claim: &str, capacity: u64) -> io::Result<Option<File>> {
        let turn = self.was_used().then(|| File::open(self.file("used"))).transpose()?;
        turn.iter().try_for_each(File::lock)?;
        if self.is_sparse() {
            let file = File::options().write(true).open(self.path())?;
            let (length, taken) = file.metadata().map(|file| (file.len(), file.blocks() * 512))?;
            let needed = length.max(image_size(capacity, self.form == Form::Block)).saturating_sub(taken);
            if !self.pool.has_room(needed) {
                self.formers(claim).try_for_each(|former| former.make_sparse())?;
            }
            // Without room to grow, it still works at its old size.
            self.pool.require_room(length.saturating_sub(taken)).map_err(io::Error::other)?;
            reserve(&file, 0..length).and_then(|()| file.sync_all())?;
            fs::remove_file(self.file("sparse"))?;
        }
        Ok(turn)
    }

    /// Grows the image for this capacity. It never shrinks.
    pub(in crate::volumes) fn grow(&self, capacity: u64) -> Result<(), VolumeError> {
        if self.form == Form::Directory {
            return Ok(());
        }
        let (path, size) = (self.path(), image_size(capacity, self.form == Form::Block));
        let image = self.image()?;
        let old = fs::metadata(&image.path).at_path(&path)?.len();
        if size <= old {
            return Ok(());
        }
        self.pool.require_room(size - old)?;
        self.mark("grow")?;
        if let Some(wrapper) = &image.wrapper {
            return wrapper.grow_image(size).at_path(&path);
        }
        let file = File::options().write(true).open(&path).at_path(&path)?;
        let reserved = reserve(&file, 0..size);
        // Setting the old length frees what a failed reservation has taken.
        let resized = file.set_len(if reserved.is_ok() { size } else { old });
        reserved.and(resized).and_then(|()| file.sync_all()).at_path(&path)
    }

    pub(in crate::volumes) fn is_growing(&self) -> bool {
        self.file("grow").exists()
    }

    pub(in crate::volumes) fn mark_grown(&self) -> Result<(), VolumeError> {
        let marker = self.file("grow");
        remove_all(&marker).at_path(&marker)
    }

    pub(in crate::volumes) fn was_used(&self) -> bool {
        self.file("used").exists()
    }

    pub(in crate::volumes) fn mark_used(&self, claim: &str) -> Result<(), VolumeError> {
        self.mark("used")?;
        let marker = self.file("used");
        // The name is only a help for people, and the disk may be full.
        if fs::read_to_string(&marker).is_ok_and(|written| written != claim) {
            fs::write(marker, claim).ok();
        }
        Ok(())
    }

    /// Makes complete and flushed data this volume. An image may be larger than the file system in it.
    pub(in crate::volumes) fn adopt(
        &self,
        data: &Path,
        is_wrapper: bool,
        claim: &str,
        may_be_larger: bool,
    ) -> Result<(), VolumeError> {
        self.mark_used(claim)?;
        if self.pool.credit > 0 {
            self.mark("sparse")?;
        }
        if may_be_larger {
            self.mark("grow")?;
        }
        fs::rename(data, self.path_if(is_wrapper)).and_then(|()| self.pool.sync()).at_path(data)
    }

    fn mark(&self, extension: &str) -> Result<(), VolumeError> {
        let marker = self.file(extension);
        let created = if marker.exists() { Ok(()) } else { fs::write(&marker, "") };
        created.and_then(|()| self.pool.sync()).at_path(&marker)
    }
}

fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(ROOT_MODE))
}
