//! Commands on hosts: adding, upgrading and removing them, and the streams and tunnels that pass through them.

mod add;
pub(crate) mod addresses;
mod authorize;
pub(crate) mod container_terminal;
pub(crate) mod discovery;
mod installation;
mod member_list;
pub(crate) mod members;
mod package_upload;
pub(crate) mod port_tunnels;
pub(crate) mod releases;
pub(crate) mod stick;
pub mod streams;
pub(crate) mod upgrade;

#[doc(hidden)]
pub use container_terminal::ContainerView;
#[doc(hidden)]
pub use package_upload::receive_package_chunk;

pub(crate) use add::{add, answer_challenge, cancel_install, confirm_install, remove, validate_credentials};
pub(crate) use addresses::display_address;
pub(crate) use authorize::authorize_key;
