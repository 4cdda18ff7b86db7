//! Starts tasks without compiling the runtime's task machinery for each of them.

use futures::FutureExt as _;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

/// Tokio compiles about 200 functions for each type of future that is spawned. Boxed futures share them.
pub trait SpawnBoxed {
    /// Spawns a task and tracks it.
    fn spawn_boxed<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static)
    -> JoinHandle<T>;
}

impl SpawnBoxed for TaskTracker {
    fn spawn_boxed<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.spawn(task.boxed())
    }
}
