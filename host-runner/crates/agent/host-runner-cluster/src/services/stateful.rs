//! Decides which members of a stateful service to create or remove. Performs no I/O.
//!
//! Members are identified by name, `db-1` to `db-N`, as in a Kubernetes `StatefulSet`. A stopped, failed or
//! unreachable member is never removed, because its disk may hold the only copy of the newest data. A missing
//! member is created unless it may be on an unreachable host.

use api::Service;
use uuid::Uuid;

/// An instance whose name has the form of a member name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NameHolder {
    pub id: Uuid,
    /// The ordinal in its name.
    pub ordinal: u32,
    pub membership: Membership,
}

/// How a [`NameHolder`] relates to the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Membership {
    /// A member, in any state.
    Member,
    /// An instance that is being deleted.
    Terminating,
    /// An instance that does not belong to the service.
    Foreign,
}

/// The next action for a stateful service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatefulAction {
    Wait,
    /// Create the member with this ordinal.
    Add(u32),
    /// Remove this member to scale in.
    Remove(Uuid),
    /// The member with this ordinal is missing, and a foreign instance has its name.
    NameTaken(u32),
    /// The member with this ordinal is missing, but may be on an unreachable host.
    MaybeUnreachable(u32),
}

/// Returns the ordinal in `name` if it is a member name of the service.
pub fn member_ordinal(service: &Service, name: &str) -> Option<u32> {
    let ordinal = name.rsplit_once('-')?.1.parse().ok()?;
    (ordinal > 0 && service.spec.member_name(ordinal) == name).then_some(ordinal)
}

/// Decides the next action. `holders` come from the reachable hosts; `all_hosts_reachable` is true if those
/// are all hosts.
pub fn next_action(service: &Service, holders: &[NameHolder], all_hosts_reachable: bool) -> StatefulAction {
    let desired = service.spec.scale.members_max;
    let members = holders
        .iter()
        .filter(|holder| holder.membership == Membership::Member);
    let surplus = members.filter(|member| member.ordinal > desired);
    if let Some(last) = surplus.max_by_key(|member| member.ordinal) {
        return StatefulAction::Remove(last.id);
    }
    let action = |ordinal: u32| {
        let is_held_by = |membership| {
            (holders.iter()).any(|holder| holder.ordinal == ordinal && holder.membership == membership)
        };
        if is_held_by(Membership::Member) || is_held_by(Membership::Terminating) {
            None
        } else if is_held_by(Membership::Foreign) {
            Some(StatefulAction::NameTaken(ordinal))
        } else if ordinal <= service.members_made && !all_hosts_reachable {
            Some(StatefulAction::MaybeUnreachable(ordinal))
        } else {
            Some(StatefulAction::Add(ordinal))
        }
    };
    let actions = || (1..=desired).filter_map(action);
    // A member that cannot be created must not block the others.
    let addition = actions().find(|action| matches!(action, StatefulAction::Add(_)));
    addition
        .or_else(|| actions().next())
        .unwrap_or(StatefulAction::Wait)
}

#[cfg(test)]
mod tests {
    use api::{InstanceSpec, Mib, ServiceScale, ServiceSpec};

    use super::Membership::{Foreign, Member, Terminating};
    use super::*;

    fn service(desired: u32, members_made: u32) -> Service {
        let member = InstanceSpec::new("db", "debian-13", 1, Mib(512));
        let spec = ServiceSpec::new("db", member, 5432, ServiceScale::of(desired, desired));
        Service {
            members_made,
            ..Service::new(Uuid::from_u128(1), 1, spec)
        }
    }

    fn holders(entries: &[(u32, Membership)]) -> Vec<NameHolder> {
        let holder = |&(ordinal, membership): &(u32, Membership)| NameHolder {
            id: Uuid::from_u128(ordinal.into()),
            ordinal,
            membership,
        };
        entries.iter().map(holder).collect()
    }

    #[test]
    fn deleted_member_is_recreated_once_it_is_gone() {
        let three = service(3, 3);
        let terminating = holders(&[(1, Member), (2, Terminating), (3, Member)]);
        assert_eq!(next_action(&three, &terminating, true), StatefulAction::Wait);
        let gone = holders(&[(1, Member), (3, Member)]);
        assert_eq!(next_action(&three, &gone, true), StatefulAction::Add(2));
    }

    #[test]
    fn unreachable_host_blocks_only_previously_created_members() {
        let reachable = holders(&[(1, Member)]);
        assert_eq!(
            next_action(&service(2, 2), &reachable, false),
            StatefulAction::MaybeUnreachable(2)
        );
        assert_eq!(
            next_action(&service(2, 1), &reachable, false),
            StatefulAction::Add(2)
        );
        assert_eq!(
            next_action(&service(3, 2), &reachable, false),
            StatefulAction::Add(3)
        );
    }

    #[test]
    fn scale_in_removes_highest_member_and_spares_foreign_instance() {
        let all = holders(&[(1, Member), (2, Member), (3, Member), (4, Foreign)]);
        assert_eq!(
            next_action(&service(1, 3), &all, false),
            StatefulAction::Remove(Uuid::from_u128(3))
        );
        assert_eq!(next_action(&service(3, 3), &all, true), StatefulAction::Wait);
        assert_eq!(
            next_action(&service(4, 3), &all, true),
            StatefulAction::NameTaken(4)
        );
    }

    #[test]
    fn only_exact_member_names_have_an_ordinal() {
        let db = service(1, 0);
        assert_eq!(member_ordinal(&db, "db-12"), Some(12));
        for name in ["db", "db-0", "db-01", "db-+1", "db-1-before", "my-db-1"] {
            assert_eq!(member_ordinal(&db, name), None, "{name}");
        }
    }
}
