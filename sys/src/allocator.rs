//! jemalloc's options for the `kontiki` binary. They are a symbol and not a build setting, so that every build has them.
//!
//! `_RJEM_MALLOC_CONF` overrides them at run time; docs/explanation/performance.md has the figures.
#![allow(unsafe_code, reason = "jemalloc reads its options from an exported symbol")]

/// - One arena, so that what a checkpoint has freed is there for the keys that another thread adds; its small sizes have four locks each.
/// - What stays free for a second goes back to the system, instead of after ten.
/// - Slabs of four pages: each slab costs 128 bytes of bookkeeping, and one page holds only four values of 1 KiB.
/// - A thread keeps at most 8 freed blocks of a middle size, and 4 of a large one, instead of 20: a master has a dozen threads.
const OPTIONS: &[u8] = b"narenas:1,bin_shards:1-4096:4,dirty_decay_ms:1000,slab_sizes:1-1024:4,\
                         tcache_ncached_max:1025-14336:8|14337-32768:4\0";

// SAFETY: jemalloc's own definition is weak, and its type is a pointer to a C string, which this is.
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static MALLOC_CONF: &u8 = &OPTIONS[0];
