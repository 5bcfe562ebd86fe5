//! Confines a panic to the object that caused it. The object is reported as [`crate::decode`] describes.

use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use apimachinery::stored::StoredObject;
use futures_util::FutureExt;
use signal_hook::consts::SIGABRT;

/// The result of `work`, or `None` if it panics. The caller answers for whatever it has left half changed.
pub fn catch<T>(work: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).ok()
}

/// As [`catch`], for a future.
pub fn catch_async<F: Future>(work: F) -> impl Future<Output = Option<F::Output>> {
    AssertUnwindSafe(work).catch_unwind().map(Result::ok)
}

/// As [`catch`], and reports the object if `work` panics.
pub fn guard<T>(component: &str, object: &StoredObject, work: impl FnOnce() -> T) -> Option<T> {
    let result = catch(work);
    if result.is_none() {
        report(component, object);
    }
    result
}

/// Reports that a component panicked on this version of an object.
pub fn report(component: &str, object: &StoredObject) {
    crate::decode::report_skipped(&object.json_with_revision(), &explanation(component));
}

/// What the owner of such an object is told.
pub fn explanation(component: &str) -> String {
    format!("{component} failed on it, which is a bug in Kontiki; the log has the details")
}

/// Writes one byte to `file` if this process aborts, which cannot be caught. A stack overflow and a failed allocation end that way.
pub fn mark_on_abort(file: File) -> std::io::Result<()> {
    signal_hook::low_level::pipe::register(SIGABRT, file)?;
    signal_hook::flag::register_conditional_default(SIGABRT, Arc::new(true.into())).map(drop)
}
