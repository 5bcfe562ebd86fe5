//! Runs the comparison by hand. See the README.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, Parser, Subcommand};
use differential::histories::{self, Family};

/// Compares Kontiki with Kubernetes
#[derive(Parser)]
struct Options {
    /// The program to judge
    kontiki: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Send drawn requests to both servers
    Compare(Draw),
    /// Send drawn requests from tenants, and check that they stay in their namespaces
    Confine(Draw),
    /// Send the cases of a file to both servers
    Rerun {
        /// One case a line, as a run prints them
        file: PathBuf,
    },
    /// Record the sample that the gate replays
    Record,
    /// Replay that sample
    Replay,
    /// Compare the controllers instead of the API
    #[command(subcommand)]
    Histories(Histories),
}

#[derive(Subcommand)]
enum Histories {
    /// Play drawn histories on both control planes
    Compare {
        #[command(flatten)]
        seed: Seed,
        /// How many histories to play
        #[arg(long, default_value_t = 200)]
        count: usize,
        /// Draw only histories of this family
        #[arg(long)]
        family: Option<Family>,
        /// Print failing histories as they were drawn
        #[arg(long)]
        no_shrink: bool,
    },
    /// Play the histories of a file on both control planes
    Rerun {
        /// One history a line, as a run prints them
        file: PathBuf,
        /// Also shrink those that fail
        #[arg(long)]
        shrink: bool,
    },
    /// Record the sample that the gate replays
    Record,
    /// Replay that sample
    Replay,
}

#[derive(Args)]
struct Seed {
    /// By default, a fresh one
    #[arg(long, default_value_t = differential::fresh_seed(), hide_default_value = true)]
    seed: u64,
}

#[derive(Args)]
struct Draw {
    #[command(flatten)]
    seed: Seed,
    /// How many requests to send
    #[arg(long, default_value_t = 20_000)]
    requests: usize,
}

fn main() -> ExitCode {
    let Options { kontiki, command } = Options::parse();
    let result = match command {
        Command::Compare(draw) => differential::compare(&kontiki, draw.seed.seed, draw.requests),
        Command::Confine(draw) => differential::confine(&kontiki, draw.seed.seed, draw.requests),
        Command::Rerun { file } => differential::rerun(&kontiki, &file),
        Command::Record => differential::record(&kontiki),
        Command::Replay => differential::replay(&kontiki),
        Command::Histories(command) => return conclude(play(&kontiki, command), histories::Report::has_passed),
    };
    conclude(result, differential::Report::has_passed)
}

fn play(kontiki: &Path, command: Histories) -> Result<histories::Report, differential::Error> {
    match command {
        Histories::Compare { seed, count, family, no_shrink } => {
            histories::compare(kontiki, &histories::Draw { seed: seed.seed, count, family }, !no_shrink)
        }
        Histories::Rerun { file, shrink } => histories::rerun(kontiki, &file, shrink),
        Histories::Record => histories::record(kontiki),
        Histories::Replay => histories::replay(kontiki),
    }
}

#[allow(clippy::print_stdout, reason = "the report is this program's output")]
fn conclude<R: Display>(result: Result<R, differential::Error>, has_passed: fn(&R) -> bool) -> ExitCode {
    match result {
        Ok(report) => {
            println!("{report}");
            ExitCode::from(u8::from(!has_passed(&report)))
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}
