use serde_json::json;

use super::*;

const A: Uuid = Uuid::from_u128(1);
const B: Uuid = Uuid::from_u128(2);
const C: Uuid = Uuid::from_u128(3);

/// Returns a pool whose members have these numbers, and are all on the cluster network.
fn pool_of(members: &[(Uuid, u32)]) -> ClusterConfig {
    let member = |(host, number): &(Uuid, u32)| {
        let link = json!({"key": "", "certificate": "", "port": 7766});
        json!({"machine": host, "generation": 1, "number": number, "name": "kvm", "joined_at": "2026-01-01T00:00:00Z", "link": link})
    };
    let members: Vec<_> = members.iter().map(member).collect();
    let pool = json!({"id": Uuid::nil(), "generation": 1, "name": "pond", "ipv4": "10.77.0.0/16", "ipv6": "", "members": members});
    serde_json::from_value(pool).unwrap()
}

fn pool() -> ClusterConfig {
    pool_of(&[(A, 1), (B, 2), (C, 3)])
}

fn address(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 1, last)
}

/// Returns an instance with the first address of host A. A higher `number` means a newer instance.
fn instance(number: u32, epoch: u32, owner: Uuid) -> AddressHolder {
    AddressHolder {
        key: (
            Uuid::from_u128(number.into()),
            Timestamp::from_unix_ms(number.into()).unwrap(),
        ),
        name: format!("vm-{number}"),
        epoch,
        owner,
        address: Some(address(1)),
        is_running: true,
    }
}

fn table_of(host: Uuid, instances: &[AddressHolder]) -> AddressTable {
    let mut table = AddressTable::new(None, true, Vec::new());
    table.update(&pool(), host, instances);
    table
}

/// Returns the address that a new instance gets on `host`.
fn next_address(table: &AddressTable, pool: &ClusterConfig, host: Uuid) -> Option<Ipv4Addr> {
    table.choose(pool, host, (instance(9999, 0, host).key, None), |_| true)
}

#[test]
fn migrated_address_is_reserved_until_its_new_host_releases_it() {
    let pool = pool();
    let mut on_a = table_of(A, &[instance(1, 0, A)]);
    on_a.record(A, &instance(1, 0, B));
    // B has not announced the instance yet, and may fail before it does.
    on_a.update(&pool, A, &[]);
    on_a.merge(&pool, A, B, Vec::new());
    assert_eq!(next_address(&on_a, &pool, A), Some(address(2)));

    let mut on_b = table_of(B, &[instance(1, 1, B)]);
    on_b.update(&pool, B, &[]);
    on_a.merge(&pool, A, B, on_b.list());
    assert_eq!(next_address(&on_a, &pool, A), Some(address(1)));
}

#[test]
fn failed_host_neither_reclaims_nor_revives_an_instance() {
    let (pool, stale) = (pool(), [instance(1, 0, A)]);
    let (mut on_a, mut on_b) = (table_of(A, &stale), table_of(B, &[instance(1, 1, B)]));
    for _before_and_after_the_deletion in 0..2 {
        on_b.merge(&pool, B, A, on_a.list());
        on_a.merge(&pool, A, B, on_b.list());
        on_a.update(&pool, A, &stale);
        assert_eq!(on_a.list(), on_b.list());
        assert_eq!(on_a.list()[0].host, B);
        on_b.update(&pool, B, &[]);
    }
    let announced = |moves: u32| {
        let (id, created_at) = stale[0].key;
        let remote =
            json!({"id": id, "created_at": created_at, "name": "db", "address": address(1), "moves": moves});
        serde_json::from_value(remote).unwrap()
    };
    assert!(on_b.is_deleted(&announced(0)));
    assert!(!on_b.is_deleted(&announced(2)), "it was restored since");
}

#[test]
fn successor_with_the_same_number_avoids_the_addresses_of_its_predecessor() {
    let successor = Uuid::from_u128(4);
    let pool = pool_of(&[(successor, 1), (B, 2), (C, 3)]);
    let mut table = AddressTable::default();
    assert_eq!(next_address(&table, &pool, successor), Some(address(254)));

    // The first instance is on B, which is off. The second was lost with A, and may yet be restored.
    let lost = AddressHolder {
        address: Some(address(2)),
        ..instance(2, 0, A)
    };
    let relayed = [table_of(B, &[instance(1, 1, B)]), table_of(A, &[lost])];
    table.merge(&pool, successor, C, relayed.map(|table| table.list()).concat());
    assert_eq!(next_address(&table, &pool, successor), Some(address(3)));
    let new = (instance(3, 0, successor).key, None);
    let among_first = |count| table.choose(&pool, successor, new, |free| *free <= address(count));
    assert_eq!([1, 2].map(among_first), [None, Some(address(2))]);
}

#[test]
fn duplicate_is_reported_and_the_older_instance_keeps_the_address() {
    let (pool, old, new) = (pool(), instance(1, 1, B), instance(2, 0, A));
    let (old_key, new_key) = (old.key, new.key);
    let mut table = table_of(A, &[new]);
    table.merge(&pool, A, B, table_of(B, &[old]).list());
    let expected = [Problem::DuplicateAddress {
        address: "10.77.1.1".to_owned(),
        instances: vec!["vm-1".to_owned(), "vm-2".to_owned()],
    }];
    assert_eq!(table.duplicates(&pool, A), expected);
    assert_eq!(table.duplicates(&pool, B), expected);
    assert_eq!(table.duplicates(&pool, C), []);
    let restart = |host, key| table.choose(&pool, host, (key, Some(address(1))), |_| true);
    assert_eq!(restart(B, old_key), Some(address(1)));
    assert_eq!(restart(A, new_key), Some(address(2)));
}

#[test]
fn restored_instance_does_not_take_back_an_address_that_was_reused() {
    let (pool, mut table) = (pool(), table_of(A, &[instance(2, 0, A)]));
    let restored = AddressHolder {
        is_running: false,
        ..instance(1, 2, B)
    };
    let key = restored.key;
    table.update(&pool, B, &[restored]);
    assert_eq!(table.duplicates(&pool, B), []);
    assert_eq!(
        table.choose(&pool, B, (key, Some(address(1))), |_| true),
        Some(Ipv4Addr::new(10, 77, 2, 1))
    );
}

#[test]
fn entry_whose_release_was_forgotten_is_released_again() {
    let pool = pool();
    let mut on_b = table_of(B, &[instance(1, 1, B)]);
    let mut on_c = on_b.clone();
    for number in 2..=2 * u32::try_from(RELEASED_MAX).unwrap() {
        on_b.update(&pool, B, &[instance(number, 1, B)]);
    }
    on_b.update(&pool, B, &[]);
    assert_eq!(on_b.list().len(), RELEASED_MAX);

    // C returns after the address has been reused.
    let mut on_a = table_of(A, &[instance(9000, 0, A)]);
    on_a.merge(&pool, A, C, on_c.list());
    assert_eq!(on_a.duplicates(&pool, A), []);
    on_b.merge(&pool, B, C, on_c.list());
    on_b.update(&pool, B, &[]);
    on_c.merge(&pool, C, B, on_b.list());
    assert_eq!(on_c.list(), on_b.list());
    assert!(on_c.list().iter().all(|entry| entry.address.is_none()));
}

#[test]
fn invalid_entries_from_a_peer_are_ignored() {
    let valid = table_of(B, &[instance(1, 1, B)]).list().remove(0);
    let mut invalid = vec![valid.clone(), valid];
    invalid[0].address = Some(Ipv4Addr::new(10, 77, 255, 1));
    invalid[1].name = "a\nb".to_owned();
    let mut table = AddressTable::default();
    table.merge(&pool(), A, B, invalid);
    assert_eq!(table.list(), []);
}
