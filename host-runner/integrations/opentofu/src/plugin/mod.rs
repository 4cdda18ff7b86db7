//! The provider's side of version 6 of the Terraform plugin protocol.

mod plan;
pub mod proto;
mod schema;
mod server;
mod value;

pub use plan::{Plan, complete};
pub use schema::{Attribute, Schema, Type};
pub use server::{Provider, serve};
pub use value::{Object, ValueError};
