//! Reads a Docker Compose project, and says what it will do before anything starts.
//!
//! The real Compose runs the project in the guest, and has the last word. This crate reads only what the instance
//! around it needs, and what cannot work inside one.
//!
//! Source: the Compose Specification, compose-spec.io.

mod built_in;
mod folder;
mod identity;
mod instance;
mod invocation;
mod paths;
mod problem;
mod review;
#[cfg(test)]
mod tests;
mod variables;
mod yaml;

pub use built_in::{NamedProject, built_in_apps};
#[doc(hidden)]
pub use folder::name_from_path;
pub use folder::read_project;
#[doc(hidden)]
pub use identity::ProjectIdentity;
pub use instance::{APP_TAG, AppSize, DEFAULT_IMAGE, deploy, instance_spec};
#[doc(hidden)]
pub use invocation::{ComposeInvocation, DEFAULT_PROJECT_NAME, validate};
pub use problem::{ComposeProblem, ComposeProblemKind};
pub use review::{ComposePort, ComposeReview, ComposeService, review};
pub use variables::MissingVariable;
