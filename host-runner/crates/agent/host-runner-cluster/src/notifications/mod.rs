//! Sends alerts by webhook or email, independently of the desktop app.
//!
//! Each host's [`Notifier`] reports that host's problems to every target, and its [`PoolNotifier`] takes part in what
//! the pool reports as a whole. The settings are pool records.

mod alerts;
mod default_target;
mod deliver;
mod error;
mod http;
pub mod incident_text;
mod keys;
mod message;
mod names;
mod notifier;
mod outages;
mod outbox;
mod pool;
mod settings;
mod severity;
mod smtp;
mod state;
mod target;
mod upgrade_text;
mod webhook;

pub use self::alerts::IncidentScope;
pub use self::default_target::inherited_records;
pub use self::message::describe_problem;
pub use self::names::sanitize;
pub use self::notifier::{IncidentDelivery, Notifier, TestNotificationError};
pub use self::pool::PoolNotifier;
pub use self::settings::DeliverySettings;
