//! Builds the instances that `plan place` is to place.

use planner::inventory::{
    Activity, Affinity, AffinityKind, AffinityTarget, DiskRequirement, Instance, Inventory, Requirements,
};

use super::super::{PlanCommandError, edits, inputs};
use crate::args::PlaceArgs;

/// Returns each instance's requirements, from `--request` or from the individual options.
pub(super) fn requirements(
    args: &PlaceArgs,
    inventory: &Inventory,
) -> Result<Requirements, PlanCommandError> {
    if let Some(file) = &args.request {
        return Ok(inputs::read_json(file, "instance requirements")?);
    }
    let host = |name_or_id: &Option<String>| {
        name_or_id
            .as_deref()
            .map(|name_or_id| inputs::find_host(inventory, name_or_id).map(|host| host.id))
            .transpose()
    };
    let anti_affinity = args
        .group
        .clone()
        .filter(|_| args.anti_affinity)
        .map(|name| Affinity {
            kind: AffinityKind::Apart,
            target: AffinityTarget::Group { name },
            hard: true,
        });
    // Without `--request`, clap requires both `--vcpus` and `--memory`.
    let (vcpus, memory) = (args.vcpus.unwrap_or(1), args.memory.unwrap_or_default());
    Ok(Requirements {
        disks: (args.disks.iter())
            .map(|size| DiskRequirement {
                size_mib: *size,
                storage: None,
                may_leave: false,
            })
            .collect(),
        image: args.image.clone(),
        hardware: args.hardware.clone(),
        group: args.group.clone(),
        affinities: anti_affinity.into_iter().collect(),
        hint: host(&args.hint)?,
        pin: host(&args.pin)?,
        ..Requirements::new(vcpus, memory)
    })
}

/// Creates the instances. Their IDs are derived from their names, so that the output is reproducible.
pub(super) fn new_instances(args: &PlaceArgs, needs: &Requirements) -> Vec<Instance> {
    (1..=args.count)
        .map(|number| {
            let name = if args.count == 1 {
                args.name.clone()
            } else {
                format!("{}-{number}", args.name)
            };
            Instance {
                id: edits::id_from_name(&name),
                name,
                machine: None,
                activity: Activity::Running,
                needs: needs.clone(),
                usage: None,
                moved_at_s: None,
            }
        })
        .collect()
}
