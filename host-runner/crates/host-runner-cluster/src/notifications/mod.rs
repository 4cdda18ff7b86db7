//! Sends alerts by webhook or email, independently of the desktop app.
//!
//! Each host's [`Notifier`] reports that host's problems to every target, and its [`PoolNotifier`] takes part in what
//! the pool reports as a whole. The targets are pool records, except for the default target. Each host has its own copy
//! of that.

mod alerts;
mod deliver;
mod error;
mod http;
pub mod incident_text;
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
pub use self::message::describe_problem;
pub use self::names::sanitize;
pub use self::notifier::{IncidentDelivery, InvalidTarget, Notifier, SetTargetError, TestNotificationError};
pub use self::pool::PoolNotifier;
pub use self::settings::DeliverySettings;
