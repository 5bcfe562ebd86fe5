//! Starts the benchmark in `kontiki-bench/node.rs`.

#[path = "../launcher.rs"]
mod launcher;

fn main() -> std::process::ExitCode {
    launcher::launch()
}
