//! Runs each target on its seeds, and on mutations of them that are the same in every run.

use fuzz::TARGETS;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

/// Changes a few places behind the byte that chooses the parser.
fn mutated(seeds: &[Vec<u8>], random: &mut SmallRng) -> Vec<u8> {
    let mut input = seeds[random.random_range(0..seeds.len())].clone();
    let alike = Vec::from_iter(seeds.iter().filter(|seed| seed[0] == input[0]));
    for _ in 0..random.random_range(1..4) {
        let other = alike[random.random_range(0..alike.len())];
        let from = random.random_range(1..other.len());
        let piece = &other[from..other.len().min(from + random.random_range(1..16))];
        let (at, byte) = (random.random_range(1..=input.len()), [random.random()]);
        let (removed, inserted): (usize, &[u8]) = match random.random_range(0..5) {
            0 => (1, &byte),
            1 => (1, &piece[..1]),
            2 => (piece.len(), piece),
            3 => (piece.len(), &[]),
            _ => (0, piece),
        };
        input.splice(at..input.len().min(at + removed), inserted.iter().copied());
    }
    input
}

fn holds(name: &str, mutations: usize) {
    let target = TARGETS.into_iter().find(|target| target.name == name).expect("a target");
    let run = |input: &[u8]| {
        let outcome = std::panic::catch_unwind(|| target.run(input));
        outcome.unwrap_or_else(|_| panic!("{name} fails on b\"{}\"", input.escape_ascii()))
    };
    let (seeds, mut random) = (target.seeds(), SmallRng::seed_from_u64(1));
    for seed in &seeds {
        assert!(run(seed), "the seed b\"{}\" is refused", seed.escape_ascii());
    }
    let accepted = (0..mutations).filter(|_| run(&mutated(&seeds, &mut random))).count();
    assert!(accepted > mutations / 100, "only {accepted} mutations were accepted, so the properties were hardly tried");
}

#[test]
fn nothing_is_unpacked_outside_a_layer() {
    testing::require_root();
    holds("layers", 300);
}

#[test]
fn tar_headers_and_account_files_are_read_safely() {
    holds("images", 3000);
}

#[test]
fn the_proxy_passes_on_only_what_it_has_understood() {
    holds("proxy", 10_000);
}

#[test]
fn messages_and_frames_come_back() {
    holds("nodes", 3000);
}

#[test]
fn only_signed_tokens_pass() {
    holds("tokens", 1000);
}

#[test]
fn objects_come_back_in_each_format() {
    holds("codecs", 3000);
}

#[test]
fn small_languages_and_manifests_come_back() {
    holds("texts", 5000);
}
