//! Drops large values on another thread: freeing a large state takes up to a second.

use std::ops::{Deref, DerefMut};

use super::Threads;

/// A value that may be the last to hold something large. It is freed where blocking work runs.
#[derive(Debug)]
pub(crate) struct DeferredDrop<T: Default + Send + 'static> {
    value: T,
    threads: Threads,
}

impl Threads {
    /// Has the value freed where it holds up no other task.
    pub(crate) fn defer_drop<T: Default + Send + 'static>(self, value: T) -> DeferredDrop<T> {
        DeferredDrop { value, threads: self }
    }
}

impl<T: Default + Send + 'static> DeferredDrop<T> {
    /// Where it is freed.
    pub(crate) fn threads(&self) -> Threads {
        self.threads
    }

    /// The value, for somebody else to free.
    pub(crate) fn take(&mut self) -> T {
        std::mem::take(&mut self.value)
    }
}

impl<T: Default + Send + 'static> Deref for DeferredDrop<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: Default + Send + 'static> DerefMut for DeferredDrop<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T: Default + Send + 'static> Drop for DeferredDrop<T> {
    fn drop(&mut self) {
        // Without a runtime there are no tasks to hold up.
        if self.threads == Threads::System
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let value = self.take();
            runtime.spawn_blocking(move || drop(value));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::mpsc::{Sender, channel},
        thread::{ThreadId, current},
    };

    use super::*;

    /// Tells on which thread it is freed.
    #[derive(Default)]
    struct Large(Option<Sender<ThreadId>>);

    impl Drop for Large {
        fn drop(&mut self) {
            self.0.take().map(|freed| freed.send(current().id()));
        }
    }

    #[tokio::test]
    async fn a_large_value_is_freed_on_another_thread_if_there_is_one() {
        for (threads, elsewhere) in [(Threads::System, true), (Threads::None, false)] {
            let (freed, at) = channel();
            drop(threads.defer_drop(Large(Some(freed))));
            let at = tokio::task::spawn_blocking(move || at.recv()).await.unwrap().unwrap();
            assert_eq!(at != current().id(), elsewhere, "{threads:?}");
        }
    }

    #[test]
    fn it_is_freed_at_once_where_no_runtime_is() {
        let (freed, at) = channel();
        drop(Threads::System.defer_drop(Large(Some(freed))));
        assert_eq!(at.try_recv(), Ok(current().id()));
    }
}
