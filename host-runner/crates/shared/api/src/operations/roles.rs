//! The sets of roles that may use an operation through the pool API.

use crate::UserRole::{self, Admin, Operator, Owner, Viewer};

pub const EVERYONE: &[UserRole] = &[Viewer, Operator, Owner, Admin];
/// For reading what is not tied to one's own instances.
pub const STAFF: &[UserRole] = &[Viewer, Operator, Admin];
/// For power, consoles and snapshots.
pub const OPERATE: &[UserRole] = &[Operator, Owner, Admin];
/// For creating, changing and deleting instances.
pub const MANAGE: &[UserRole] = &[Owner, Admin];
/// For snapshots that no quota bounds.
pub const SCHEDULE: &[UserRole] = &[Operator, Admin];
pub const ADMIN: &[UserRole] = &[Admin];
