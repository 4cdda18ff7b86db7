//! The instances that the pool creates for itself and deletes unasked. They have a [marked ID](api::is_throwaway).

use uuid::Uuid;

use crate::compute::error::InstanceError;

/// Start of the names of a self-test's instances and backup jobs.
pub const SELF_TEST_PREFIX: &str = "self-test-";
/// Start of the name of the instance that prepares the image for apps.
pub const BUILDER_PREFIX: &str = "prepare-apps-";

/// Returns whether a self-test has created the instance or backup job with this ID and name.
pub fn is_from_self_test(id: Uuid, name: &str) -> bool {
    api::is_throwaway(id) && name.starts_with(SELF_TEST_PREFIX)
}

/// Refuses a marked ID for any other instance, which backup jobs would skip and a failover would not keep.
pub(super) fn check_id_not_reserved(id: Uuid, spec: &api::InstanceSpec) -> Result<(), InstanceError> {
    let is_pools_own = is_from_self_test(id, &spec.name)
        || spec.name.starts_with(BUILDER_PREFIX)
        || api::is_rehearsal_copy(id, spec);

    if api::is_throwaway(id) && !is_pools_own {
        return Err(InstanceError::ReservedId { id });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marked_id_is_refused_to_users_and_does_not_alone_make_a_self_test_delete() {
        let (marked, plain) = (api::throwaway_id(Uuid::now_v7()), Uuid::now_v7());

        for (id, name, is_accepted, is_deleted) in [
            (marked, "self-test-1a2b", true, true),
            (marked, "prepare-apps-1a2b", true, false),
            (marked, "payroll", false, false),
            (plain, "self-test-1a2b", true, false),
        ] {
            let spec = api::InstanceSpec::new(name, "tiny", 1, api::Mib(128));
            assert_eq!(check_id_not_reserved(id, &spec).is_ok(), is_accepted, "{name}");
            assert_eq!(is_from_self_test(id, name), is_deleted, "{name}");
        }
    }
}
