//! Limits that bound the time and memory of a run. Setups and actions beyond them are refused.

use crate::Seconds;

/// Maximum number of hosts.
pub const HOSTS_MAX: usize = 32;
/// Maximum number of instances, including service members.
pub const INSTANCES_MAX: usize = 200;
/// Maximum number of services.
pub const SERVICES_MAX: usize = 16;
/// Maximum number of instance groups, including services and groups that are no longer in use.
pub const GROUPS_MAX: usize = 64;
/// Maximum number of templates.
pub const TEMPLATES_MAX: usize = 64;
/// Maximum number of actions in a recording, and in a setup's schedule.
pub const ACTIONS_MAX: usize = 2_000;
/// Maximum number of steps in a group's traffic.
pub const TRAFFIC_STEPS_MAX: usize = 2_100;
/// Number of events that are retained. Older ones are dropped.
pub const EVENTS_MAX: usize = 5_000;
/// Number of samples that are retained. Beyond it, the sampling interval doubles.
pub const SAMPLES_MAX: usize = 1_500;
/// Maximum length of a name.
pub const NAME_CHARS_MAX: usize = 40;
/// The time at which the clock stops: the end of the seventh day.
pub const TIME_MAX_S: Seconds = 7 * 24 * 3_600;
