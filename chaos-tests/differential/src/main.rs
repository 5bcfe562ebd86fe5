//! Runs the comparison by hand. See the README.

use std::{path::PathBuf, process::ExitCode};

use clap::{Args, Parser, Subcommand};

/// Compares what Kontiki and kube-apiserver allow, store and reveal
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
}

#[derive(Args)]
struct Draw {
    /// By default, a fresh one
    #[arg(long, default_value_t = rand::random::<u32>().into(), hide_default_value = true)]
    seed: u64,
    /// How many requests to send
    #[arg(long, default_value_t = 20_000)]
    requests: usize,
}

#[allow(clippy::print_stdout, reason = "the report is this program's output")]
fn main() -> ExitCode {
    let Options { kontiki, command } = Options::parse();
    let result = match command {
        Command::Compare(draw) => differential::compare(&kontiki, draw.seed, draw.requests),
        Command::Confine(draw) => differential::confine(&kontiki, draw.seed, draw.requests),
        Command::Rerun { file } => differential::rerun(&kontiki, &file),
        Command::Record => differential::record(&kontiki),
        Command::Replay => differential::replay(&kontiki),
    };

    match result {
        Ok(report) => {
            println!("{report}");
            ExitCode::from(u8::from(!report.has_passed()))
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}
