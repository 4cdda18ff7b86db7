//! Detects likely typos in hand-written inventories, such as the tags `ssd` and `SSD`.

use std::collections::BTreeSet;

use input::words::confusable_pairs;

use super::{AffinityTarget, Inventory};

/// Two names that look the same to a reader but are distinct to the scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lookalikes {
    /// The kind of name, in the plural: `storages`, `tags` and so on.
    pub what: &'static str,
    /// The first name.
    pub one: String,
    /// The second name.
    pub other: String,
}

/// Compares names within each kind and returns the confusable pairs.
pub(super) fn find_lookalikes(inventory: &Inventory) -> Vec<Lookalikes> {
    let Inventory {
        machines: hosts,
        instances,
        ..
    } = inventory;
    let needs = || instances.iter().map(|instance| &instance.needs);
    let targets = || {
        needs()
            .flat_map(|needs| &needs.affinities)
            .map(|affinity| &affinity.target)
    };
    let names: [(&str, BTreeSet<&String>); 6] = [
        (
            "storages",
            (hosts.iter().flat_map(|host| &host.storages))
                .map(|storage| &storage.name)
                .chain(
                    needs()
                        .flat_map(|needs| &needs.disks)
                        .filter_map(|disk| disk.storage.as_ref()),
                )
                .collect(),
        ),
        (
            "images",
            (hosts.iter().flat_map(|host| &host.images))
                .map(|image| &image.name)
                .chain(hosts.iter().flat_map(|host| &host.fetches))
                .chain(needs().filter_map(|needs| needs.image.as_ref()))
                .collect(),
        ),
        (
            "hardware classes",
            (hosts.iter().filter_map(|host| host.hardware.as_ref()))
                .chain(needs().filter_map(|needs| needs.hardware.as_ref()))
                .collect(),
        ),
        (
            "tags",
            (hosts.iter().flat_map(|host| &host.tags))
                .chain(targets().filter_map(|target| match target {
                    AffinityTarget::Tag { name } => Some(name),
                    _ => None,
                }))
                .collect(),
        ),
        (
            "sites",
            (hosts.iter().filter_map(|host| host.site.as_ref()))
                .chain(targets().filter_map(|target| match target {
                    AffinityTarget::Site { name } => Some(name),
                    _ => None,
                }))
                .collect(),
        ),
        (
            "groups",
            needs()
                .filter_map(|needs| needs.group.as_ref())
                .chain(targets().filter_map(|target| match target {
                    AffinityTarget::Group { name } => Some(name),
                    _ => None,
                }))
                .collect(),
        ),
    ];
    let pairs = names.into_iter().flat_map(|(kind, names)| {
        let pairs = confusable_pairs(names.into_iter().map(String::as_str));
        pairs.into_iter().map(move |(first, second)| Lookalikes {
            what: kind,
            one: first.to_owned(),
            other: second.to_owned(),
        })
    });
    pairs.collect()
}
