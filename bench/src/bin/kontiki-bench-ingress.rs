//! Starts the benchmark in `kontiki-bench/ingress.rs`.

#[path = "../launcher.rs"]
mod launcher;

fn main() -> std::process::ExitCode {
    launcher::launch()
}
