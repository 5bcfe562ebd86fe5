//! Runs the target that `KONTIKI_FUZZ_TARGET` names, and writes its seeds to the directory `KONTIKI_FUZZ_CORPUS` first.
//!
//! One program serves all targets, because each would take as long to link. tools/test/fuzz starts it.

#![no_main]

use std::{env, fs, sync::LazyLock};

use fuzz::{TARGETS, Target};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("KONTIKI_FUZZ_TARGET").unwrap_or_default();
    let names = TARGETS.map(|target| target.name).join(" ");
    TARGETS.into_iter().find(|target| target.name == name).unwrap_or_else(|| panic!("the targets are: {names}"))
});

fn start() {
    // libFuzzer's hook would save the input from the thread that panics, whose root may be a temporary directory.
    drop(std::panic::take_hook());
    let Ok(corpus) = env::var("KONTIKI_FUZZ_CORPUS") else { return };
    for (index, seed) in TARGET.seeds().iter().enumerate() {
        fs::write(format!("{corpus}/seed-{index}"), seed).expect("the corpus can be written");
    }
}

libfuzzer_sys::fuzz_target!(init: start(), |input: &[u8]| {
    TARGET.run(input);
});
