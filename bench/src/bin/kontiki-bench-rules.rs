//! Starts the benchmark in `kontiki-bench/rules.rs`.

#[path = "../launcher.rs"]
mod launcher;

fn main() -> std::process::ExitCode {
    launcher::launch()
}
