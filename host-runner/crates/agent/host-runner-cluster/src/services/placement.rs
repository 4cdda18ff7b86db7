//! Builds the spec of a new service member and chooses its host, by cost, affinity, site and anti-affinity.
//! Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::{
    Affinity, AffinityTarget, ApiError, ErrorCode, InstanceSpec, Placement, PortForwardSpec, Service,
    ServiceSpec,
};
use planner::autoscaling::{choose_member_host, soft_anti_affinity};
use uuid::Uuid;

use crate::cluster::view::Placer;

/// Builds the spec of a member from its service's definition.
pub fn member_spec(service: &Service, name: String) -> InstanceSpec {
    let spec = &service.spec;
    let mut member = spec.member.clone();
    // The note describes the instance that the service was created from, not the members.
    (member.name, member.note) = (name, None);
    member.clear_identity();
    let placement = &mut member.placement;
    (placement.service, placement.revision) = (Some(service.id), service.revision);
    placement.keeps_data = spec.keeps_data;
    placement.group = Some(member_group(spec).to_owned());
    for guest_port in [spec.member_port].into_iter().chain(spec.check_port) {
        if !member.ports.iter().any(|port| port.guest == guest_port) {
            member.ports.push(PortForwardSpec {
                guest: guest_port,
                ..PortForwardSpec::default()
            });
        }
    }
    for port in member.all_ports_mut() {
        // Two members on one host cannot share a host port.
        (port.host, port.open, port.public) = (None, false, false);
    }
    member
}

/// Returns the members' instance group. All roles of a stack share one, because they must reach each other.
fn member_group(spec: &ServiceSpec) -> &str {
    spec.role.as_ref().map_or(&spec.name, |role| &role.stack)
}

/// Returns the preferences for a host without another member.
fn sibling_anti_affinities(spec: &ServiceSpec, siblings: &[Uuid]) -> Vec<Affinity> {
    if spec.role.is_none() {
        let name = spec.name.clone();
        return vec![soft_anti_affinity(AffinityTarget::Group { name })];
    }
    // The group also contains the stack's other roles, with which a member may share a host.
    let targets = siblings.iter().map(|id| AffinityTarget::Instance { id: *id });
    targets.map(soft_anti_affinity).collect()
}

/// Returns the preferences for a site with the fewest members.
fn site_anti_affinities(site_counts: &BTreeMap<&str, usize>) -> Vec<Affinity> {
    let fewest = site_counts.values().min();
    let fuller = site_counts.iter().filter(|(_, count)| Some(*count) > fewest);
    let targets = fuller.map(|(name, _)| AffinityTarget::Site {
        name: (*name).to_owned(),
    });
    targets.map(soft_anti_affinity).collect()
}

/// Returns the hard rules that exclude the sites at which a member would cost more than `price`.
fn price_cap_rules(service: &ServiceSpec, price: u32) -> impl Iterator<Item = Affinity> {
    let prices = service.rent.iter().flat_map(|budget| &budget.prices);
    prices
        .filter(move |(_, site_price)| **site_price > price)
        .map(|(name, _)| Affinity {
            hard: true,
            ..soft_anti_affinity(AffinityTarget::Site { name: name.clone() })
        })
}

/// Returns the lowest price at which another member can be placed. `site_counts` holds the number of members
/// at each site.
///
/// # Errors
/// Fails if no host can take the member, or the total cost would exceed the budget.
fn lowest_price(
    placer: &mut Placer<'_>,
    service: &ServiceSpec,
    member: &InstanceSpec,
    site_counts: &BTreeMap<&str, usize>,
    label: &str,
) -> Result<u32, ApiError> {
    let Some(budget) = &service.rent else { return Ok(0) };
    placer.choose(member, label)?;
    let prices: BTreeSet<u32> = budget.prices.values().copied().chain([0]).collect();
    let fits = |price: &u32| {
        let mut constrained = member.clone();
        constrained
            .placement
            .affinities
            .extend(price_cap_rules(service, *price));
        placer.choose(&constrained, label).is_ok()
    };
    let price = prices.into_iter().find(fits).unwrap_or(0);
    let site_cost = |(site, count): (&&str, &usize)| u64::from(service.price_at(Some(site))) * *count as u64;
    let cost = site_counts.iter().map(site_cost).sum::<u64>() + u64::from(price);
    if price == 0 || cost <= budget.cost_max.into() {
        return Ok(price);
    }
    let message = format!(
        "cannot place {label}: only rented hosts have capacity, and the total cost of {cost} would exceed rent.cost_max ({})",
        budget.cost_max
    );
    Err(ApiError::new(ErrorCode::PlacementRule, message).with("why", "rent"))
}

/// Chooses a host for a member and adds anti-affinity to its `siblings`. `label` names the member in errors.
///
/// Preferences apply in this order: lowest price, the member's own affinities, its site, a host without
/// siblings.
///
/// # Errors
/// Fails if no host can take the member, or none within the budget.
pub fn place_member(
    placer: &mut Placer<'_>,
    service: &ServiceSpec,
    (id, member): (Uuid, &mut InstanceSpec),
    siblings: &[Uuid],
    label: &str,
) -> Result<Uuid, ApiError> {
    let own_affinities = member.placement.affinities.clone();
    let affinities_max = usize::try_from(Placement::AFFINITIES.max).unwrap_or_default();
    let mut site_counts = placer.count_by_site(siblings);
    let price = lowest_price(placer, service, member, &site_counts, label)?;
    // These rules stay in the member's spec, so that no migration raises its cost.
    member
        .placement
        .affinities
        .extend(price_cap_rules(service, price));
    let mut sibling_rules = sibling_anti_affinities(service, siblings);
    sibling_rules.truncate(affinities_max.saturating_sub(member.placement.affinities.len()));
    member.placement.affinities.extend(sibling_rules.iter().cloned());
    let site_rules = if service.sites.spread {
        site_counts.retain(|site, _| service.price_at(Some(site)) <= price);
        site_anti_affinities(&site_counts)
    } else {
        Vec::new()
    };
    let host_id = choose_member_host([own_affinities, site_rules, sibling_rules], |rules| {
        let mut constrained = member.clone();
        constrained.placement.affinities.extend_from_slice(rules);
        placer.choose(&constrained, label)
    })?;
    placer.assign(id, member, host_id);
    Ok(host_id)
}

#[cfg(test)]
pub(super) mod tests {
    use api::{
        EventCursor, HostInfo, HostSnapshot, HostUsage, Mib, PoolMembership, ServiceBudget, ServiceScale,
    };

    use super::*;
    use crate::state::testing::facts;

    /// Builds an empty host at a site, with this much memory for guests.
    pub fn empty_host(site: &str, memory_mib: u32) -> HostSnapshot {
        let (memory, disk) = (Mib(memory_mib), Mib(1_000_000));
        let membership = PoolMembership {
            id: Uuid::nil(),
            name: String::new(),
            revision: String::new(),
            number: 1,
            site: Some(site.to_owned()),
            doors: Vec::new(),
            upkeep: None,
            asleep: Vec::new(),
            witness_container: None,
        };
        HostSnapshot {
            host: HostInfo {
                threads: 16,
                memory_total_mib: memory,
                memory_offered_mib: memory,
                instance_overhead_mib: Mib::ZERO,
                pool: Some(membership),
                ..facts()
            },
            usage: HostUsage {
                sampled_at: crate::sys::clock::now(),
                cpu_percent: 0.0,
                memory_used_mib: Mib::ZERO,
                memory_promised_mib: Mib::ZERO,
                memory_free_mib: memory,
                memory_shared_mib: None,
                disk_total_mib: disk,
                disk_promised_mib: Mib::ZERO,
                disk_free_mib: disk,
                disk_available_mib: Some(disk),
                storages: Vec::new(),
                uptime_s: 1,
            },
            images: Vec::new(),
            catalogue: Vec::new(),
            peer_images: Vec::new(),
            makes: vec!["debian-13".to_owned()],
            downloads: Vec::new(),
            plans: Vec::new(),
            instances: Vec::new(),
            cursor: EventCursor {
                epoch: 0,
                sequence: 0,
            },
        }
    }

    /// Places `count` members of 1 GiB each, and returns how many each host gets.
    fn members_per_host(
        pool: &[HostSnapshot],
        count: u32,
        customize: impl FnOnce(&mut ServiceSpec),
    ) -> Result<Vec<usize>, ApiError> {
        let template = InstanceSpec::new("web", "debian-13", 1, Mib(1024));
        let mut spec = ServiceSpec::new("web", template, 80, ServiceScale::of(count, count));
        customize(&mut spec);
        let service = Service::new(Uuid::now_v7(), 1, spec);
        let (mut placer, mut siblings, mut hosts) = (Placer::new(pool, |_| true)?, Vec::new(), Vec::new());
        for number in 1..=count {
            let (id, mut member) = (
                Uuid::now_v7(),
                member_spec(&service, service.spec.member_name(number)),
            );
            hosts.push(place_member(
                &mut placer,
                &service.spec,
                (id, &mut member),
                &siblings,
                "a member",
            )?);
            siblings.push(id);
        }
        let count = |snapshot: &HostSnapshot| hosts.iter().filter(|id| **id == snapshot.host.id).count();
        Ok(pool.iter().map(count).collect())
    }

    #[test]
    fn members_spread_over_hosts_regardless_of_size() {
        let pool = [
            empty_host("office", 64_000),
            empty_host("office", 2_000),
            empty_host("office", 2_000),
        ];
        assert_eq!(members_per_host(&pool, 3, |_| {}).unwrap(), [1, 1, 1]);
        assert_eq!(members_per_host(&pool, 5, |_| {}).unwrap(), [3, 1, 1]);
    }

    #[test]
    fn members_spread_evenly_over_sites_with_capacity() {
        let pool = [
            empty_host("office", 8_000),
            empty_host("office", 8_000),
            empty_host("office", 8_000),
            empty_host("cellar", 2_100),
        ];
        let in_cellar = |count| members_per_host(&pool, count, |spec| spec.sites.spread = true).unwrap()[3];
        assert_eq!([2, 4, 6].map(in_cellar), [1, 2, 2]);
    }

    #[test]
    fn members_go_to_cheapest_site_within_budget() {
        let pool = [
            empty_host("dear", 64_000),
            empty_host("cheap", 2_100),
            empty_host("office", 1_100),
            empty_host("cellar", 1_100),
        ];
        let with_budget = |cost_max| {
            move |spec: &mut ServiceSpec| {
                let prices = [("dear".to_owned(), 900), ("cheap".to_owned(), 400)].into();
                (spec.rent, spec.sites.spread) = (Some(ServiceBudget { prices, cost_max }), true);
            }
        };
        assert_eq!(members_per_host(&pool, 2, with_budget(0)).unwrap(), [0, 0, 1, 1]);
        assert_eq!(
            members_per_host(&pool, 4, with_budget(9_000)).unwrap(),
            [0, 2, 1, 1]
        );
        assert_eq!(
            members_per_host(&pool, 5, with_budget(1_700)).unwrap(),
            [1, 2, 1, 1]
        );
        for (count, cost_max) in [(3, 0), (5, 1_699)] {
            let refusal = members_per_host(&pool, count, with_budget(cost_max)).unwrap_err();
            assert!(refusal.message.contains("rent.cost_max"), "{refusal}");
        }
        let full = members_per_host(&pool[1..], 5, with_budget(9_000)).unwrap_err();
        assert_eq!(
            full.code,
            ErrorCode::InsufficientMemory,
            "a larger budget would not help"
        );
    }

    #[test]
    fn avoided_site_is_last_resort_or_excluded_if_hard() {
        let pool = [empty_host("office", 2_100), empty_host("rented", 64_000)];
        let avoid = |hard| {
            move |spec: &mut ServiceSpec| {
                let preference = soft_anti_affinity(AffinityTarget::Site {
                    name: "rented".to_owned(),
                });
                spec.member.placement.affinities = vec![Affinity { hard, ..preference }];
            }
        };
        assert_eq!(members_per_host(&pool, 2, avoid(false)).unwrap(), [2, 0]);
        assert_eq!(members_per_host(&pool, 3, avoid(false)).unwrap(), [2, 1]);
        assert!(members_per_host(&pool, 3, avoid(true)).is_err());
    }
}
