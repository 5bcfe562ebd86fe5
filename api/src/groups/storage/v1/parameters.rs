//! Size limits of opaque driver parameters.

use apimachinery::{
    validation::{Errors, Path},
    view::Entries,
};

const COUNT_MAX: usize = 512;
const SIZE_MAX: usize = 256 * 1024;

/// Checks how many parameters there are, and how large they are together.
pub(super) fn check(parameters: Entries<'_, &str>, path: &Path<'_>, errors: &mut Errors) {
    if parameters.len() > COUNT_MAX {
        errors.too_long(path, COUNT_MAX);
        return;
    }
    let mut size = 0;
    for (key, value) in parameters.iter() {
        if key.is_empty() {
            errors.invalid(path, key, "field can not be empty.");
        }
        size += key.len() + value.len();
    }
    errors.check_length(path, size, SIZE_MAX);
}
