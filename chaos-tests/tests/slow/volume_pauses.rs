//! How a backup reads a volume on ext4: from a reflink in a wrapper, in place, or file by file.

use chaos_tests::offline::close_network;

use crate::{
    hosts::Host,
    volume_steps::{install, steps},
};

#[test]
fn backups_need_no_copy_of_large_or_unused_volumes() {
    close_network();
    let (m1, safe) = (Host::boot("m1", 0, 1), tempfile::tempdir().expect("a directory"));
    let own = format!(". {}/tests/volumes/pauses.sh", env!("CARGO_MANIFEST_DIR"));
    m1.ok(&format!(
        "{own}; truncate -s 6G /var/lib/disk; mkfs.ext4 -q -m0 -E lazy_journal_init=1 /var/lib/disk
        mkdir -p $POOL; mount -o loop,noinit_itable /var/lib/disk $POOL"
    ));
    install(&[&m1], &format!("--backup-to {}", safe.path().display()), &["busybox"]);
    for step in [
        "wrapped_volumes_are_backed_up_cloned_and_restored",
        "a_block_volume_is_converted_and_cloned",
        "a_large_directory_is_read_file_by_file",
        "an_unused_volume_needs_no_room",
    ] {
        steps(&m1, &format!("{own}; {step}"));
    }
}
