//! The agent's tasks. All stop when any one ends: half an agent is worse than one that is restarted.

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Dropping it aborts the tasks.
#[derive(Default)]
pub(super) struct Tasks {
    /// Each returns its name.
    running: JoinSet<&'static str>,
    stop: CancellationToken,
}

impl Tasks {
    /// Cancelled when the tasks are to stop.
    pub(super) fn stop_token(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// For a task that ends by itself after [`Self::stop_token`] is cancelled.
    pub(super) fn spawn(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(name, Box::pin(task));
    }

    /// For a task that can be dropped at any point.
    pub(super) fn spawn_until_stop(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop_token();
        self.spawn(name, async move {
            stop.run_until_cancelled(task).await;
        });
    }

    /// Not generic, so that tokio's task machinery is compiled once.
    fn spawn_boxed(&mut self, name: &'static str, task: futures_util::future::BoxFuture<'static, ()>) {
        self.running.spawn(async move {
            task.await;
            name
        });
    }

    /// Waits until a task ends, stops the others, and returns the name of the first.
    pub(super) async fn stop_with_the_first(mut self) -> &'static str {
        let first = self.running.join_next().await;
        self.stop.cancel();
        while self.running.join_next().await.is_some() {}
        first.and_then(Result::ok).unwrap_or("(panicked)")
    }
}
