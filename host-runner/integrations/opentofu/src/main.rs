//! OpenTofu provider for Millpond. `README.md` describes its use.
//!
//! - [`plugin`]: the plugin protocol, schemas and planning. It knows nothing about pools.
//! - [`pool`]: the connection to a pool, and the search for instances across its hosts.
//! - [`resources`]: the resource types and the data source.
//! - [`provider`]: answers the protocol's calls with those resources.

mod error;
mod plugin;
mod pool;
mod provider;
mod resources;

use std::process::ExitCode;

#[tokio::main]
async fn main() -> ExitCode {
    match plugin::serve(provider::Millpond::default()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("terraform-provider-millpond: {error}");
            ExitCode::FAILURE
        }
    }
}
