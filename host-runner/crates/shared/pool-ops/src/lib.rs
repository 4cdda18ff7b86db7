//! Every operation of more than one request, written once for the agent and all of its clients.
//!
//! A client decides what is to happen, with the pure functions that also make its preview, such as [`create::plan`].
//! One request then goes straight to its host. Anything longer is a [`batch`] or an [`edit`], which an agent carries
//! out. What no agent can do runs in the client: an [`upload`], the start of [`imports`], a change of a [`gateway`] or
//! of the [`membership`].
//!
//! The caller brings the connections.

#[cfg(not(feature = "typescript"))]
extern crate inert_derive as ts_rs;

pub mod batch;
#[cfg(feature = "classes")]
pub mod classes;
pub mod create;
pub mod drain;
pub mod edit;
pub mod failover;
pub mod gateway;
pub mod ha;
pub mod host;
pub mod imports;
pub mod inventory;
pub mod membership;
mod polling;
pub mod recovery;
pub mod rehearsal;
pub mod snapshots;
pub mod template_file;
pub mod upload;
