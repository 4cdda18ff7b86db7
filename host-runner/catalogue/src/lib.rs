//! Systems that can be had: where each distributor says which image is its newest, and how it is fetched.
//!
//! The [`Catalogue`] holds rules and no links: builds vanish after months, and new ones close holes. [`newest`] follows a rule to a dated build and its
//! digest; [`Web::receive`] fetches it, goes on where it was cut, and [`Digest::check`] says whether it is what was published.
//!
//! [`stacks`] has what is made of several such systems.

mod digest;
mod error;
mod fedora;
mod mirrors;
mod newest;
mod receive;
pub mod stacks;
mod sums;
mod system;
mod systems;
#[cfg(test)]
mod testing;
mod web;

pub use digest::{Digest, NoDigest};
pub use error::FetchError;
pub use newest::{Build, newest};
pub use receive::Watch;
pub use system::{Catalogue, Source, System};
pub use web::{Web, check_address};
