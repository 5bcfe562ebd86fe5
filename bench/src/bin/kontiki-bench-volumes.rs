//! Starts the benchmark in `kontiki-bench/volumes.rs`.

#[path = "../launcher.rs"]
mod launcher;

fn main() -> std::process::ExitCode {
    launcher::launch()
}
