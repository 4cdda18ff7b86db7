//! SSH transport: one connection per host, with a channel for each stream to the agent's socket.
//!
//! The protocol (RFC 4251 to 4254, 8308 and 8332) is implemented by russh. User files and server behaviour
//! follow OpenSSH's `ssh_config(5)`, `sshd(8)` ("`SSH_KNOWN_HOSTS` FILE FORMAT") and PROTOCOL
//! (`direct-streamlocal@openssh.com`).
//!
//! Deliberately unsupported: Kerberos, `ProxyUseFdpass` and SHA-1 signatures. Hardware keys are used through
//! ssh-agent. In this crate, "the agent" is host-runner; OpenSSH's authentication agent is always called
//! ssh-agent.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use api::client::{Client, RequestContext};
//! use futures::StreamExt;
//! use ssh_client::{SshOptions, SshTarget};
//!
//! # async fn follow() -> Result<(), Box<dyn std::error::Error>> {
//! let target = SshTarget { host: "atlas.lan".into(), user: None, port: None, identity_file: None };
//! let session = ssh_client::connect(&target, &SshOptions::from_environment()).await?;
//! let client = Client::new(Arc::new(session.clone()));
//! let snapshot = client.snapshot(&RequestContext::generate()).await?;
//! let mut events = client.events(&RequestContext::generate(), snapshot.cursor).await?;
//! while let Some(event) = events.next().await {
//!     println!("{:?}", event?.body);
//! }
//! # Ok(())
//! # }
//! ```

#![warn(missing_docs)]

mod address;
mod auth;
mod channel;
mod command;
mod connection;
mod credentials;
mod default_login;
mod dial;
mod effective_config;
mod error;
mod files;
mod handler;
mod interactive_auth;
mod keys;
mod known_hosts;
mod legacy_pem;
mod login_limiter;
mod options;
mod pattern;
mod pool_move;
mod process;
mod proxy;
mod quickack;
mod route;
mod session;
mod settings;
mod shell;
mod signers;
mod small_secret;
mod user_keys;

pub use address::{SshAddress, SshAddressError};
pub use channel::START_MARKER;
pub use command::{CommandOutcome, CommandProgress};
pub use credentials::{AuthChallenge, AuthPrompter, LoginPrompt, Secrets};
pub use default_login::default_login;
pub use error::{SshError, login_id};
pub use login_limiter::LoginLimiter;
pub use options::{SshDeadlines, SshOptions, SshTarget};
pub use pool_move::move_to_pool;
pub use process::RemoteProcess;
pub use session::{CloseReason, SshSession, connect};
pub use shell::Shell;
pub use user_keys::{UserKeyError, ecdsa_public_key, generate_key_pair, public_keys};

/// Runs file I/O or a long computation on the blocking thread pool.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SshError> + Send + 'static,
) -> Result<T, SshError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(err) => match err.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The task is only cancelled when the runtime is shutting down.
            Err(_) => std::future::pending().await,
        },
    }
}
