//! Graceful shutdown on a signal.

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// A token that SIGTERM or SIGINT cancels, from this call on. Neither signal ends the process any more.
pub fn on_signal() -> CancellationToken {
    let token = CancellationToken::new();
    let cancelled = token.clone();
    let signals = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()));
    let wait = async move {
        let (Ok(mut terminate), Ok(mut interrupt)) = signals else {
            tracing::warn!("cannot receive signals: this process can only be killed");
            return;
        };
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("shutting down gracefully");
        cancelled.cancel();
    };
    // It lives as long as the process: there is nothing to wait for.
    drop(tokio::spawn(wait));
    token
}
