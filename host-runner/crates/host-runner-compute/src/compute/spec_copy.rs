//! The spec of a copy that exists beside its original: a clone, or a backup that is restored as a new instance.

use api::InstanceSpec;

/// Returns `spec` under `name`, without what two instances cannot share. The copy also leaves its service, which
/// would otherwise route requests to it, or delete it as a surplus member.
pub fn spec_of_copy(mut spec: InstanceSpec, name: String) -> InstanceSpec {
    spec.name = name;
    spec.placement.leave_service();
    if let Some(hardware) = &mut spec.hardware {
        hardware.clear_identity();
    }
    for port in spec.all_ports_mut() {
        port.host = None;
    }
    spec
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::state::testing::record;

    #[test]
    fn copy_has_neither_the_service_nor_the_identity_of_its_original() {
        let mut spec = record(512, 1_000).spec;
        spec.placement.service = Some(Uuid::from_u128(1));
        spec.hardware_mut().smbios_uuid = Some(Uuid::from_u128(2));
        let copy = spec_of_copy(spec, "copy".to_owned());
        assert_eq!(copy.name, "copy");
        assert_eq!(
            (copy.placement.service, copy.hardware().smbios_uuid),
            (None, None)
        );
    }
}
