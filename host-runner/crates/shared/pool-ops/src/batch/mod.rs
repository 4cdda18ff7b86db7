//! Batches: changes that take more than one request, and must not be left half done.
//!
//! A client [`submit`]s a batch to an agent that reaches all of its hosts, and that agent [`run`]s it. If there is no
//! such agent, because the hosts share no cluster network, the client runs the same function itself.

mod run;
mod step;
mod submit;

use api::client::{Client, ClientError};
use uuid::Uuid;

pub use self::run::{Journal, fail_unrepeatable_steps, outcome, run};
pub(crate) use self::step::{create, send_repeatedly};
pub use self::submit::{Submission, involved_hosts, submit, submit_one};

/// The connections of a client or an agent to the hosts of a pool.
pub trait Hosts: Sync {
    /// Returns a client for the administrator's routes of the host with this agent ID.
    ///
    /// # Errors
    /// Fails if the host is known to be out of reach.
    fn client(&self, host: Uuid) -> Result<Client, ClientError>;
}
