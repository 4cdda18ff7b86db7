//! Autoscaling and self-healing of services.

use super::*;
use crate::snapshot::{PowerState, RunState};

fn service_pool(hosts: usize, service: ServiceConfig) -> PracticePool {
    let services = vec![service];
    PracticePool::new(&PoolSetup {
        services,
        ..setup(hosts, vm(0.0), "")
    })
    .unwrap()
}

fn hosts_of_members(pool: &PracticePool) -> String {
    let members = pool.snapshot().instances.into_iter();
    let mut hosts: Vec<_> = members
        .filter(|member| member.state == RunState::Running)
        .map(|member| member.host)
        .collect();
    hosts.sort();
    hosts.concat()
}

#[test]
fn service_scales_out_after_twenty_seconds_and_in_after_five_minutes() {
    let mut pool = service_pool(4, service(1, 4));
    pool.apply_at(600, &set_traffic(1.8));
    pool.advance_to(1_197);
    assert_eq!(hosts_of_members(&pool), "ab");
    pool.apply_at(1_197, &set_traffic(0.2));
    pool.advance_to(2_000);
    assert_eq!(
        pool.times_of(|event| matches!(event, EventKind::ServiceScaled { .. })),
        [624, 1_500]
    );
    assert_eq!(hosts_of_members(&pool), "a");
}

#[test]
fn member_of_lost_host_is_replaced_and_surplus_removed() {
    let mut pool = service_pool(3, service(2, 2));
    pool.apply_at(600, &power_off("a"));
    pool.advance_to(700);
    assert_eq!(
        pool.times_of(|event| matches!(event, EventKind::InstanceCreated { .. })),
        [624]
    );
    assert_eq!(hosts_of_members(&pool), "bc");
    pool.apply_at(700, &power_on("a"));
    pool.advance_to(1_000);
    assert_eq!(
        (hosts_of_members(&pool).len(), pool.snapshot().instances.len()),
        (2, 2)
    );
}

#[test]
fn new_template_rolls_out_without_dropping_traffic() {
    let mut pool = service_pool(3, service(2, 3));
    let mut service = service(2, 3);
    service.template.vcpus = 4;
    pool.apply_at(0, &set_traffic(1.0));
    pool.apply_at(100, &Action::SetService { service });
    pool.advance_to(400);
    let snapshot = pool.snapshot();
    let vcpus: Vec<u32> = snapshot
        .instances
        .iter()
        .map(|member| member.template.vcpus)
        .collect();
    assert_eq!((vcpus, snapshot.groups[0].shortfall_s), (vec![4, 4], 0));
}

#[test]
fn member_that_does_not_fit_wakes_a_host() {
    let mut pool = service_pool(2, service(1, 1));
    pool.apply_at(0, &Action::SuspendHost { host: "b".into() });
    pool.apply_at(
        60,
        &Action::SetService {
            service: service(5, 5),
        },
    );
    pool.advance_to(200);
    assert_eq!(
        (pool.host("b").power, hosts_of_members(&pool).as_str()),
        (PowerState::On, "aaaab")
    );
}
