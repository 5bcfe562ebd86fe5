//! Puts an image on XFS back on the blocks that it had before a reflink was made. All functions block.
//!
//! Each write beside a reflink splits an extent, and the next reflink takes about 20 µs for each extent. So the pause of a busy
//! database would grow with every backup. The blocks that the image has left now belong to the reflink alone: they get the
//! image's content, and the kernel hands them back if that is still the same. Nothing here writes to the image.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;

use rustix::fs::Advice;
use sys::extents::{self, Extent};

use crate::volumes::plugins::local::wrapper::{punch, reserve};

/// An image with fewer extents is left as it is.
const EXTENTS_HARMLESS: usize = 1000;
/// Writes to the image wait while the kernel compares so many bytes at most.
const WINDOW: u64 = 4 << 20;
/// A window that had more extents already gets new blocks as a whole.
const WINDOW_EXTENTS_MAX: usize = 4;
/// How often a window is tried that is written to meanwhile.
const ATTEMPTS: usize = 3;

/// Uses up `reflink`. `may_move` allows blocks that the image has not had, and `check` is called for each window.
pub(super) fn back(image: &File, reflink: &File, may_move: bool, check: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
    let length = reflink.metadata()?.len();
    if pieces(&written(image, 0..length)?) <= EXTENTS_HARMLESS {
        return Ok(());
    }
    rustix::fs::fadvise(image, 0, None, Advice::Random).ok();
    for start in (0..length.div_ceil(WINDOW)).map(|index| index * WINDOW) {
        let window = start..(start + WINDOW).min(length);
        let old = written(reflink, window.clone())?;
        if old.is_empty() {
            continue;
        }
        check()?;
        if may_move && pieces(&old) > WINDOW_EXTENTS_MAX {
            punch(reflink, window.clone())?;
            reserve(reflink, window.clone())?;
            hand_back(image, reflink, std::slice::from_ref(&window))?;
        }
        for _ in 0..ATTEMPTS {
            let_go_of_old_blocks(image)?;
            let own = written(reflink, window.clone())?.into_iter().filter(|extent| !extent.is_shared());
            let left = Vec::from_iter(own.map(|extent| extent.in_file()));
            if left.is_empty() {
                break;
            }
            hand_back(image, reflink, &left)?;
        }
        // From now on, the image overwrites this window in place.
        punch(reflink, window)?;
        rustix::fs::fadvise(image, start, WINDOW.try_into().ok(), Advice::DontNeed).ok();
    }
    Ok(())
}

/// Linux 7.3 counts blocks that the image has left as shared until a writer closes the image, which a loop device never does.
fn let_go_of_old_blocks(image: &File) -> io::Result<()> {
    File::options().write(true).open(format!("/proc/self/fd/{}", image.as_raw_fd())).map(drop)
}

fn written(file: &File, part: Range<u64>) -> io::Result<Vec<Extent>> {
    Ok(extents::of(file, part)?.into_iter().filter(Extent::is_written).collect())
}

/// The kernel lists the shared and the other parts of one extent separately.
fn pieces(extents: &[Extent]) -> usize {
    extents.chunk_by(|one, next| one.on_device().end == next.on_device().start).count()
}

fn hand_back(image: &File, reflink: &File, parts: &[Range<u64>]) -> io::Result<()> {
    for part in parts {
        let mut bytes = vec![0; usize::try_from(part.end - part.start).map_err(io::Error::other)?];
        image.read_exact_at(&mut bytes, part.start)?;
        reflink.write_all_at(&bytes, part.start)?;
    }
    reflink.sync_data()?;
    parts.iter().try_for_each(|part| extents::share_if_equal(reflink, image, part.clone()))
}
