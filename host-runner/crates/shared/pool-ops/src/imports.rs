//! Starts the imports of several VMs.
//!
//! This is no [batch](crate::batch): a request may have the source's password, and a host reads local files with the
//! rights of whoever sends it. Each import is whole once its host has accepted it, so an interruption leaves only VMs
//! that are not imported.

use api::client::{Client, ClientError, RequestContext};
use api::{StartImport, Task};
use uuid::Uuid;

use crate::batch::{Hosts, send_repeatedly};

/// The import of one VM.
#[derive(Debug, Clone)]
pub struct Import {
    /// The agent ID of the host that gets the instance.
    pub host: Uuid,
    /// The ID that the instance gets. A host starts one import per ID.
    pub id: Uuid,
    pub request: StartImport,
}

/// Starts the imports, and returns the task or the refusal of each. A refusal does not affect the others.
pub async fn start_all(
    hosts: &impl Hosts,
    context: &RequestContext,
    imports: &[Import],
) -> Vec<Result<Task, ClientError>> {
    let mut started = Vec::with_capacity(imports.len());

    // In turn, because a host admits each import against those that it has queued.
    for Import { host, id, request } in imports {
        let start = |client: Client| async move { client.start_import(context, *id, request).await };
        started.push(send_repeatedly(hosts, *host, start).await);
    }
    started
}
