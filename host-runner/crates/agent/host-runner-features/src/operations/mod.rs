//! Carries out the operations that clients hand over: batches, edits that restart a guest, and the onboarding of PCs.
//!
//! ```text
//! STATE/operations/KIND/ID.json    an operation that has not ended
//! ```
//!
//! What they do is in `pool-ops`. They send the same requests as a client, to this host's own socket too, so quotas,
//! names and the audit log apply as to anyone.

mod batches;
mod edits;
mod onboarding;
mod records;

use std::sync::Arc;

use api::PeerState;
use api::client::{Client, ClientError, LocalConnector, RequestContext};
use pool_ops::batch::Hosts;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub use self::batches::BatchRunner;
pub use self::edits::EditRunner;
pub use self::onboarding::{Onboarding, find_waiting_hosts};
use crate::cluster::mesh::ClusterNetwork;
use crate::state::tasks::TaskLog;
use crate::sys::paths::AgentPaths;
use crate::sys::spawn::SpawnBoxed as _;

/// What an operation needs of the agent.
#[derive(Debug, Clone)]
pub struct Environment {
    local_client: Client,
    mesh: Arc<ClusterNetwork>,
    task_log: Arc<TaskLog>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Environment {
    pub fn new(
        paths: &AgentPaths,
        mesh: &Arc<ClusterNetwork>,
        task_log: &Arc<TaskLog>,
        (tasks, stop): (&TaskTracker, &CancellationToken),
    ) -> Self {
        let socket = paths.socket.clone();

        Self {
            local_client: Client::new(Arc::new(LocalConnector { socket })),
            mesh: Arc::clone(mesh),
            task_log: Arc::clone(task_log),
            tasks: tasks.clone(),
            stop: stop.clone(),
        }
    }

    /// Runs an operation until the agent stops. Its record then remains, so the next agent resumes it.
    fn spawn(&self, operation: impl Future<Output = ()> + Send + 'static) {
        let until_stop = self.stop.clone().run_until_cancelled_owned(Box::pin(operation));
        self.tasks.spawn_boxed(until_stop);
    }

    fn local_id(&self) -> Uuid {
        self.mesh.host_info().current().id
    }
}

impl Hosts for Environment {
    fn client(&self, host: Uuid) -> Result<Client, ClientError> {
        if host == self.local_id() {
            return Ok(self.local_client.clone());
        }

        let out_of_reach = |error| ClientError::refused("reach a host", error);
        let peer = self.mesh.peer(host).map_err(out_of_reach)?;
        if peer.state == PeerState::Silent {
            return Err(out_of_reach(peer.unreachable("it has stopped responding")));
        }
        Ok(peer.client.for_host(host))
    }
}

/// Returns the context in which the hosts' audit logs name whoever has asked for an operation.
fn context_for(requester: Option<&str>) -> RequestContext {
    RequestContext::generate().for_requester(requester)
}
