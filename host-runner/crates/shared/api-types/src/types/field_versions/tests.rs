use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::{
    FIREWALL_RULES_MAX, Firewall, FirewallAction, FirewallDirection, FirewallRule, GroupFirewall, PoolRecord,
    RemovedUser, SecretDigest, User, UserRecord, UserRole, UserSet, UserSpec, strict,
};

fn at(ms: i64) -> Timestamp {
    Timestamp::from_unix_ms(ms).unwrap()
}

fn person(host: u128, ms: i64) -> Author {
    Author::person(Uuid::from_u128(host), at(ms))
}

fn edited<E: MergedByField>(entry: &E, author: Author, change: impl FnOnce(&mut E::Settings)) -> E {
    let mut settings = entry.settings();
    change(&mut settings);

    let mut edited = entry.clone();
    edited.set_settings(settings);
    edited.raise_version();
    edited.record_edit(entry, author);
    edited
}

fn merged<E: MergedByField + fmt::Debug>(first: &E, second: &E) -> E {
    let merged = first.clone().merged(second.clone());
    assert_eq!(merged, second.clone().merged(first.clone()));
    for copy in [first, second, &merged] {
        assert_eq!(merged.clone().merged(copy.clone()), merged);
    }
    merged
}

/// Returns the field and the host of each overruled change.
fn overruled(entry: &impl MergedByField) -> Vec<(String, u128)> {
    let changes = entry.overruled_changes().into_iter();
    changes
        .map(|change| (change.field, change.host.as_u128()))
        .collect()
}

fn admin() -> UserRecord {
    UserRecord {
        user: User {
            id: Uuid::nil(),
            spec: UserSpec::new("mei", UserRole::Admin),
            group: "mei-1".to_owned(),
            created_at: at(1),
            changed_at: at(1),
        },
        digest: SecretDigest {
            issued_at: at(1),
            sha256: String::new(),
        },
        field_versions: None,
    }
}

fn rule(action: FirewallAction, port: u16) -> FirewallRule {
    FirewallRule {
        comment: Some(port.to_string()),
        ..FirewallRule::new(FirewallDirection::In, action)
    }
}

fn group(rules: Vec<FirewallRule>) -> GroupFirewall {
    GroupFirewall {
        group: "web".to_owned(),
        firewall: Firewall {
            rules,
            ..Firewall::default()
        },
        changed_at: at(1),
        field_versions: None,
    }
}

fn accepting(ports: impl IntoIterator<Item = u16>) -> GroupFirewall {
    group(
        ports
            .into_iter()
            .map(|port| rule(FirewallAction::Accept, port))
            .collect(),
    )
}

fn ports(group: &GroupFirewall) -> Vec<u16> {
    let comments = group
        .firewall
        .rules
        .iter()
        .filter_map(|rule| rule.comment.as_ref());
    comments.map(|port| port.parse().unwrap()).collect()
}

#[test]
fn demotion_survives_a_later_change_of_the_display_name() {
    let demoted = edited(&admin(), person(1, 10), |spec| spec.role = UserRole::Viewer);
    let renamed = edited(&admin(), person(2, 20), |spec| {
        spec.display_name = "Mei".to_owned();
    });

    let both = merged(&demoted, &renamed);

    assert_eq!(
        (both.user.spec.role, both.user.spec.display_name.as_str()),
        (UserRole::Viewer, "Mei")
    );
    assert_eq!(overruled(&both), []);
    assert!(both.user.changed_at > demoted.user.changed_at.max(renamed.user.changed_at));
}

#[test]
fn more_restrictive_change_wins_and_the_other_is_reported() {
    let strict = edited(&admin(), person(1, 10), |spec| {
        (spec.role, spec.ends_at, spec.quota.vcpus) = (UserRole::Viewer, Some(at(5_000)), Some(2));
    });
    let lenient = edited(&admin(), person(2, 20), |spec| {
        (spec.role, spec.ends_at, spec.quota.vcpus) = (UserRole::Operator, Some(at(9_000)), Some(8));
    });

    let both = merged(&strict, &lenient);

    assert_eq!(both.user.spec, strict.user.spec);
    assert_eq!(
        overruled(&both),
        ["ends_at", "quota.vcpus", "role"].map(|field| (field.to_owned(), 2))
    );
}

#[test]
fn change_that_has_seen_another_replaces_it_even_if_the_clock_is_behind() {
    let demoted = edited(&admin(), person(1, 9_000), |spec| spec.role = UserRole::Viewer);
    let promoted = edited(&demoted, person(2, 5), |spec| spec.role = UserRole::Admin);

    assert_eq!(merged(&demoted, &promoted), promoted);
}

#[test]
fn automatic_change_neither_undoes_a_persons_nor_is_reported() {
    let by_teacher = edited(&admin(), person(1, 10), |spec| {
        (spec.ends_at, spec.quota.vcpus) = (Some(at(5_000)), Some(8));
    });
    let by_lab = edited(&admin(), Author::pool(Uuid::max(), at(20)), |spec| {
        (spec.quota.vcpus, spec.quota.instances) = (Some(1), Some(3));
    });

    let both = merged(&by_teacher, &by_lab);

    let UserSpec { quota, ends_at, .. } = both.user.spec;
    assert_eq!(
        (ends_at, quota.vcpus, quota.instances),
        (Some(at(5_000)), Some(8), Some(3))
    );
    assert_eq!(overruled(&both), []);
}

#[test]
fn report_ends_on_all_hosts_with_a_dismissal_or_a_new_change() {
    let first = edited(&admin(), person(1, 10), |spec| spec.display_name = "A".to_owned());
    let second = edited(&admin(), person(2, 20), |spec| spec.display_name = "B".to_owned());
    let both = merged(&first, &second);
    let unrelated = edited(&both, person(1, 30), |spec| spec.role = UserRole::Viewer);
    assert_eq!(overruled(&unrelated), [("display_name".to_owned(), 1)]);

    let mut dismissed = both.clone();
    dismissed.dismiss_overruled();
    let changed = edited(&both, person(1, 30), |spec| spec.display_name = "A".to_owned());

    for (settled, name) in [(dismissed, "B"), (changed, "A")] {
        let everywhere = merged(&merged(&settled, &unrelated), &first);
        assert_eq!(
            (overruled(&everywhere), everywhere.user.spec.display_name),
            (vec![], name.to_owned())
        );
    }
}

#[test]
fn previous_release_keeps_its_edits_and_cannot_strip_the_versions() {
    let demoted = edited(&admin(), person(1, 10), |spec| spec.role = UserRole::Viewer);
    let mut echo = UserRecord {
        field_versions: None,
        ..demoted.clone()
    };
    assert_eq!(merged(&demoted, &echo), demoted);

    (echo.user.spec.role, echo.user.changed_at) = (UserRole::Operator, at(30));
    assert_eq!(merged(&demoted, &echo), echo);
}

#[test]
fn deletion_wins_over_a_simultaneous_edit_and_forgets_the_secrets() {
    let absent = PoolRecord::absent("web-console/settings", 0);
    let enabled = edited(&absent, person(1, 10), |value| {
        *value = json!({"port": 443, "oidc": {"client_secret": "hunter2"}});
    });
    let disabled = edited(&enabled, person(1, 20), |value| *value = Value::Null);
    let moved = edited(&enabled, person(2, 30), |value| value["port"] = json!(8443));

    let both = merged(&disabled, &moved);

    assert_eq!(
        (&both.value, overruled(&both)),
        (&Value::Null, vec![("port".to_owned(), 2)])
    );
    assert!(!json!(both).to_string().contains("hunter2"));

    // Nothing of the overruled edit comes back with the record.
    let again = edited(&both, person(1, 40), |value| *value = json!({"session_hours": 1}));
    let elsewhere = edited(&again, person(2, 50), |value| value["public"] = json!(false));
    let here = edited(&again, person(1, 60), |value| value["session_hours"] = json!(2));
    assert_eq!(merged(&here, &elsewhere).value.get("port"), None);
}

#[test]
fn removal_reports_only_the_changes_that_it_did_not_know_of_until_they_are_dismissed() {
    let copy_with = |record| UserSet {
        users: vec![record],
        removed: Vec::new(),
    };
    let merge = |first: &UserSet, second: &UserSet| {
        let [mut one_way, mut other_way] = [first.clone(), second.clone()];
        one_way.merge(second.clone());
        other_way.merge(first.clone());
        assert_eq!(one_way, other_way);
        one_way
    };
    let known = edited(&admin(), person(1, 30), |spec| spec.role = UserRole::Viewer);
    let unknown = edited(&known, person(2, 20), |spec| spec.display_name = "Mei".to_owned());
    let removal = UserSet {
        users: Vec::new(),
        removed: vec![RemovedUser {
            id: Uuid::nil(),
            removed_at: at(40),
            field_versions: Some(DeletedVersions::of(Some(&known))),
        }],
    };
    assert_eq!(merge(&removal, &copy_with(known)), removal);

    let both = merge(&removal, &copy_with(unknown.clone()));
    let changes = both.removed[0].overruled_changes();
    let reported: Vec<_> = changes
        .iter()
        .map(|change| (change.name.as_str(), change.field.as_str()))
        .collect();
    assert_eq!((both.users.len(), reported), (0, vec![("mei", "display_name")]));
    assert_eq!(merge(&both, &removal), both);

    let mut dismissed = both.clone();
    dismissed.removed[0].dismiss_overruled();
    let stale = merge(&merge(&dismissed, &both), &copy_with(unknown));
    assert_eq!(stale.removed[0].overruled_changes(), []);
}

#[test]
fn new_target_of_a_name_does_not_inherit_a_simultaneous_exposure() {
    let name = |target: &str, is_public: bool| json!({"target": target, "is_public": is_public});
    let known = PoolRecord::absent("domain/names/shop", 0).edited_by(person(1, 10), name("old", false));
    let retargeted = known.edited_by(person(1, 20), name("new", false));
    let exposed = known.edited_by(person(2, 30), name("old", true));

    let both = merged(&retargeted, &exposed);
    assert_eq!((&both.value, overruled(&both).len()), (&retargeted.value, 1));
}

#[test]
fn pool_never_undoes_a_persons_edit_of_any_record() {
    let pool = |host, ms| Author::pool(Uuid::from_u128(host), at(ms));

    for key in ["certificates/1/issued", "domain/names/shop"] {
        let noted = PoolRecord::absent(key, 0).edited_by(pool(1, 10), json!({"target": "first"}));
        let chosen = noted.edited_by(person(1, 20), json!({"target": "chosen"}));
        let later = noted.edited_by(pool(2, 30), json!({"target": "later"}));
        let deleted = noted.edited_by(pool(2, 30), Value::Null);

        for automatic in [&later, &deleted] {
            let both = merged(&chosen, automatic);
            assert_eq!((&both.value, overruled(&both)), (&chosen.value, vec![]), "{key}");
        }
        let earlier = noted.edited_by(pool(1, 20), json!({"target": "earlier"}));
        assert_eq!(merged(&earlier, &later).value, later.value, "{key}");
    }
}

#[test]
fn signing_in_undoes_no_change_of_credentials_and_a_report_has_no_secret() {
    let credentials = |passkeys: &[u32], hash: &str, step: u32| json!({"passkeys": passkeys, "password": {"hash": hash, "last_step": step}});
    let signing_in = |host| Author::pool(Uuid::from_u128(host), Timestamp::default());
    let absent = PoolRecord::absent("accounts/7/credentials/1", 0);
    let first = absent.edited_by(person(1, 10), credentials(&[1, 2], "old", 1));

    // Each side is used afterwards, and the one with the old password last.
    let changed = first.edited_by(person(1, 20), credentials(&[2], "hunter2", 2));
    let changed = changed.edited_by(signing_in(1), credentials(&[2], "hunter2", 3));
    let cut_off = first.edited_by(person(2, 30), credentials(&[1, 2, 3], "old", 1));
    let cut_off = cut_off.edited_by(signing_in(2), credentials(&[1, 2, 3], "old", 4));
    let both = merged(&changed, &cut_off);
    assert_eq!(
        (&both.value, overruled(&both)),
        (&credentials(&[2, 3], "hunter2", 4), vec![])
    );

    let other = first.edited_by(person(2, 30), credentials(&[1, 2], "other", 1));
    assert_eq!(
        json!(merged(&changed, &other).overruled_changes()),
        json!([{"object": "credentials", "name": "7", "field": "password", "host": Uuid::from_u128(1), "changed_at": at(20)}])
    );
}

#[test]
fn rules_added_at_the_same_place_all_survive_with_the_stricter_first() {
    let add = |host, action, port| {
        edited(&accepting([1]), person(host, 10), |firewall| {
            firewall.rules.push(rule(action, port));
        })
    };
    let added = [
        add(1, FirewallAction::Accept, 2),
        add(2, FirewallAction::Drop, 3),
        add(3, FirewallAction::Accept, 2),
    ];

    let all = merged(&merged(&added[0], &added[1]), &added[2]);

    assert_eq!((ports(&all), overruled(&all)), (vec![1, 3, 2], vec![]));
}

#[test]
fn moving_a_rule_leaves_the_others_to_whoever_changes_them() {
    for rotate in [<[FirewallRule]>::rotate_left, <[FirewallRule]>::rotate_right] {
        let moved = edited(&accepting(1..=5), person(1, 20), |firewall| {
            rotate(&mut firewall.rules, 1);
        });
        let changed = edited(&accepting(1..=5), person(2, 10), |firewall| {
            firewall.rules[2] = rule(FirewallAction::Accept, 30);
        });

        let both = merged(&moved, &changed);

        let expected: Vec<u16> = ports(&moved)
            .into_iter()
            .map(|port| if port == 3 { 30 } else { port })
            .collect();
        assert_eq!((ports(&both), overruled(&both)), (expected, vec![]));
    }
}

#[test]
fn of_a_rules_change_and_its_removal_the_one_that_admits_less_wins() {
    for (action, remaining, loser) in [
        (FirewallAction::Accept, vec![], 2),
        (FirewallAction::Drop, vec![2], 1),
    ] {
        let before = group(vec![rule(action, 1)]);
        let removed = edited(&before, person(1, 10), |firewall| firewall.rules.clear());
        let changed = edited(&before, person(2, 20), |firewall| {
            firewall.rules[0] = rule(action, 2);
        });

        let both = merged(&removed, &changed);

        assert_eq!(
            (ports(&both), overruled(&both)),
            (remaining, vec![("rules".to_owned(), loser)])
        );
    }
}

#[test]
fn change_that_does_not_fit_with_another_is_reported() {
    let nearly_full = accepting(1..u16::try_from(FIREWALL_RULES_MAX).unwrap());
    let add = |host, port| {
        edited(&nearly_full, person(host, 10), |firewall| {
            firewall.rules.push(rule(FirewallAction::Drop, port));
        })
    };

    let both = merged(&add(1, 101), &add(2, 102));

    assert_eq!(both.firewall.rules.len(), FIREWALL_RULES_MAX);
    assert_eq!(
        (ports(&both).pop(), overruled(&both)),
        (Some(102), vec![("rules".to_owned(), 1)])
    );
}

#[test]
fn versions_stay_small_however_often_a_list_changes() {
    let stale = accepting([0]);
    let mut current = stale.clone();
    for port in 1..500 {
        current = edited(&current, person(1, 10), |firewall| {
            firewall.rules.insert(0, rule(FirewallAction::Drop, port));
        });
        current = edited(&current, person(2, 10), |firewall| firewall.rules.truncate(1));
    }
    let late = edited(&stale, person(3, 5), |firewall| {
        firewall.rules.push(rule(FirewallAction::Drop, 999));
    });

    assert!(json!(current).to_string().len() < 16 << 10);
    assert_eq!(ports(&merged(&current, &late)), [499, 999]);
}

#[test]
fn versions_pass_the_parser_of_requests() {
    let entry = edited(&accepting([1, 2]), person(1, 10), |firewall| {
        firewall.rules.truncate(1);
    });

    assert_eq!(strict::from_slice(json!(entry).to_string().as_bytes()), Ok(entry));
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Insert(usize),
    Remove(usize),
    Pull(usize),
}

proptest! {
    #[test]
    fn list_keeps_every_addition_and_removal_and_each_hosts_order(
        steps in prop::collection::vec(
            (0..3_usize, 0..50_i64, prop_oneof![
                2 => (0..64_usize).prop_map(Step::Insert),
                1 => (0..64_usize).prop_map(Step::Remove),
                1 => (0..3_usize).prop_map(Step::Pull),
            ]),
            0..30,
        ),
    ) {
        let mut hosts = [(); 3].map(|()| accepting([0, 1]));
        let mut expected = BTreeSet::from([0, 1]);
        let mut orders = Vec::new();

        for ((host, clock, step), port) in steps.into_iter().zip(2..) {
            let author = person(host as u128 + 1, clock);
            let present = ports(&hosts[host]);
            hosts[host] = match step {
                Step::Insert(index) => {
                    expected.insert(port);
                    let action = [FirewallAction::Accept, FirewallAction::Drop][index % 2];
                    let place = index % (present.len() + 1);
                    edited(&hosts[host], author, |firewall| firewall.rules.insert(place, rule(action, port)))
                }
                Step::Remove(index) if !present.is_empty() => {
                    expected.remove(&present[index % present.len()]);
                    edited(&hosts[host], author, |firewall| drop(firewall.rules.remove(index % present.len())))
                }
                Step::Remove(_) => continue,
                Step::Pull(peer) => merged(&hosts[host], &hosts[peer]),
            };
            orders.push(ports(&hosts[host]));
        }

        let [a, b, c] = &hosts;
        let (one_way, other_way) = (merged(&merged(a, b), c), merged(a, &merged(b, c)));
        prop_assert_eq!(&one_way.firewall, &other_way.firewall);
        prop_assert_eq!(overruled(&one_way), []);

        let result = ports(&one_way);
        prop_assert_eq!(result.iter().copied().collect::<BTreeSet<_>>(), expected);
        for mut order in orders {
            order.retain(|port| result.contains(port));
            let in_result: Vec<u16> = result.iter().copied().filter(|port| order.contains(port)).collect();
            prop_assert_eq!(order, in_result);
        }
    }
}
