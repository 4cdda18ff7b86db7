//! Reads a Docker Compose project, and says what it will do before anything starts.
//!
//! The real Compose runs the project in the guest, and has the last word. This crate reads only what the instance
//! around it needs, and what works differently inside one.
//!
//! Source: the Compose Specification, compose-spec.io, and its loader compose-go.

#[cfg(not(feature = "typescript"))]
extern crate inert_derive as ts_rs;

mod archive;
mod built_in;
mod deployment;
mod dockerignore;
mod folder;
mod folder_index;
mod guest_plan;
mod identity;
mod instance;
mod invocation;
mod model;
mod name_variables;
mod paths;
mod ports;
mod prepared_image;
mod problem;
mod published_name;
mod resources;
mod review;
#[cfg(test)]
mod tests;
mod variables;
mod yaml;

#[doc(hidden)]
pub use archive::ProjectArchive;
#[doc(hidden)]
pub use built_in::{CatalogApp, app_catalog, repair_built_in};
pub use built_in::{NamedProject, built_in_apps};
#[doc(hidden)]
pub use deployment::{DeploymentRequest, needs_restart, stored_definition};
pub use folder::read_project;
#[doc(hidden)]
pub use folder::{LocalProject, name_from_path};
#[doc(hidden)]
pub use folder_index::FolderIndex;
#[doc(hidden)]
pub use guest_plan::{GuestPlan, LineCondition};
#[doc(hidden)]
pub use identity::ProjectIdentity;
pub use instance::{APP_TAG, AppSize, DEFAULT_IMAGE, instance_spec};
#[doc(hidden)]
pub use instance::{AppPlacement, SYSTEM_DISK};
#[doc(hidden)]
pub use invocation::{ComposeInvocation, DEFAULT_PROJECT_NAME, validate};
#[doc(hidden)]
pub use paths::{DATA_DIR, PROJECT_DIR, guest_path, is_within};
#[doc(hidden)]
pub use prepared_image::{PREPARED_IMAGE, find_prepared_image, prefer_prepared_image};
pub use problem::{ComposeProblem, ComposeProblemKind};
#[doc(hidden)]
pub use resources::{parse_location, validate_resources};
pub use review::{ComposeMount, ComposePort, ComposeReview, ComposeService, review};
pub use variables::MissingVariable;
