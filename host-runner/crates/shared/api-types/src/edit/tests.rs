//! Checks the rule for every member of every edit. The samples come from the schemas, so a new member is covered.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use utoipa::ToSchema;

use super::setting::{INSEPARABLE, NEW_MEMBERS};
use super::*;
use crate::strict;
use crate::types::*;

fn parse<T: Editable>(body: &Value) -> Result<T, Malformed> {
    strict::from_slice(body.to_string().as_bytes())
}

/// Returns what the agent stores after a request, or `None` if it refuses the request.
fn apply<T: Editable>(stored: &Value, changes: &Value) -> Option<Value> {
    let merged = merge(parse::<T>(stored).unwrap(), changes.clone()).ok()?;
    parse::<T>(&merged).ok().map(|settings| json!(settings))
}

/// Builds values in which every member is set.
struct Sampler {
    schemas: BTreeMap<String, Value>,
    /// The JSON pointer to each member of a section.
    members: Vec<String>,
}

impl Sampler {
    /// `pointer` is `None` inside a list or a map.
    fn sample(&mut self, name: &str, schema: &Value, pointer: Option<&str>) -> Value {
        if let Some(reference) = schema["$ref"].as_str() {
            let schema = self.schemas[reference.rsplit('/').next().unwrap()].clone();
            return self.sample(name, &schema, pointer);
        }
        if let Some(choices) = schema["oneOf"].as_array() {
            let choice = choices.iter().find(|choice| choice["type"] != "null");
            return self.sample(name, choice.unwrap(), pointer);
        }
        if let Some(values) = schema["enum"].as_array() {
            // The first value tends to be the default, which a struct may skip.
            return values.iter().rfind(|value| *value != "unknown").unwrap().clone();
        }
        if let Some(properties) = schema["properties"].as_object() {
            let members = properties.iter().map(|(name, schema)| {
                let pointer = pointer.map(|parent| format!("{parent}/{name}"));
                self.members.extend(pointer.clone());
                (name.clone(), self.sample(name, schema, pointer.as_deref()))
            });
            return Value::Object(members.collect());
        }

        let kind = schema["type"].get(0).unwrap_or(&schema["type"]);
        match (kind.as_str().unwrap(), name) {
            ("array", _) => json!([self.sample(name, &schema["items"], None)]),
            ("object", "hosts") => json!({uuid::Uuid::max().to_string(): "7"}),
            ("object", _) => json!({"1": self.sample(name, &schema["additionalProperties"], None)}),
            ("boolean", _) => json!(true),
            ("integer", "index") => json!(0),
            ("integer" | "number", _) => json!(7),
            ("string", _) if schema["format"] == "uuid" => json!(uuid::Uuid::max()),
            ("string", _) if schema["format"] == "date-time" => json!("2030-01-01T00:00:00Z"),
            ("string", _) if schema["format"] == "ipv4" => json!("192.0.2.1"),
            ("string", "image") => json!("nginx:1.27"),
            ("string", "address") => json!("192.0.2.1:80"),
            ("string", "addresses" | "dns") => json!("192.0.2.1"),
            _ => json!("7"),
        }
    }
}

/// Returns a value of `T` with every member set, and the pointers to its members.
fn full_sample<T: Editable + ToSchema>() -> (Value, Vec<String>) {
    let mut schemas = Vec::new();
    T::schemas(&mut schemas);
    let schemas = schemas.into_iter().map(|(name, schema)| (name, json!(schema)));
    let mut sampler = Sampler {
        schemas: schemas.collect(),
        members: Vec::new(),
    };

    let sample = sampler.sample("", &json!(T::schema()), Some(""));
    let parsed: T = parse(&sample).unwrap_or_else(|error| panic!("{}: {error}", T::name()));
    (json!(parsed), sampler.members)
}

fn with_member(settings: &Value, pointer: &str, value: Option<Value>) -> Value {
    let (parent, name) = pointer.rsplit_once('/').unwrap();
    let mut settings = settings.clone();
    let members = settings.pointer_mut(parent).unwrap().as_object_mut().unwrap();
    match value {
        Some(value) => members.insert(name.to_owned(), value),
        None => members.remove(name),
    };
    settings
}

/// Returns a description of each way in which a member of `T` breaks the rule.
fn violations<T: Editable + ToSchema>() -> Vec<String> {
    let (full, members) = full_sample::<T>();
    let mut found = Vec::new();

    let is_setting = |pointer: &&String| !T::NOT_MERGED.iter().any(|other| pointer.starts_with(other));
    for pointer in members.iter().filter(is_setting) {
        let mut check = |holds: bool, rule: &str| {
            found.extend((!holds).then(|| format!("{}{pointer}: {rule}", T::name())));
        };
        let (parent, name) = pointer.rsplit_once('/').unwrap();
        let without = with_member(&full, pointer, None);
        check(without != full, "the sample has it");

        // Naming one alternative drops what the other omits, and naming a policy drops its owner's mark.
        let is_dependent = name == "owner_policies"
            || T::ALTERNATIVES
                .as_flattened()
                .iter()
                .any(|other| pointer.starts_with(other));
        let leaves_empty_section = !parent.is_empty() && without.pointer(parent) == Some(&json!({}));
        if !is_dependent && !leaves_empty_section {
            check(
                apply::<T>(&full, &without).as_ref() == Some(&full),
                "omitted, it stays",
            );
        }

        // A required member cannot be removed.
        let removed = parse::<T>(&without).ok();
        let expected = removed.as_ref().map(|settings| json!(settings));
        let nulled = with_member(&full, pointer, Some(Value::Null));
        check(apply::<T>(&full, &nulled) == expected, "null removes it");

        let is_new = NEW_MEMBERS.iter().any(|(_, member)| *member == name);
        if let Some(removed) = removed {
            let request = to_request(&removed).unwrap();
            if is_new {
                check(
                    request.pointer(pointer).is_none(),
                    "the previous release is not sent it",
                );
            } else {
                check(
                    apply::<T>(&full, &request) == expected,
                    "the client's removal arrives",
                );
            }
        }
    }
    found
}

#[test]
fn every_member_stays_if_omitted_and_is_removed_by_null_and_by_the_client() {
    let found = [
        violations::<AppDefinition>(),
        violations::<AppProject>(),
        violations::<AppSettings>(),
        violations::<BackupConfig>(),
        violations::<BackupExpiry>(),
        violations::<CreateInstance>(),
        violations::<DomainSettings>(),
        violations::<EnableMetricsListener>(),
        violations::<HardwareConfig>(),
        violations::<LdapSettings>(),
        violations::<MailServer>(),
        violations::<NotificationTarget>(),
        violations::<OffsiteCopy>(),
        violations::<Overcommit>(),
        violations::<PowerSchedule>(),
        violations::<ProxySettings>(),
        violations::<PublishedName>(),
        violations::<Registry>(),
        violations::<ReplicationRequest>(),
        violations::<Schedule>(),
        violations::<ServiceScale>(),
        violations::<SetBackupJob>(),
        violations::<SetCertificate>(),
        violations::<SetFirewall>(),
        violations::<SetLanNetwork>(),
        violations::<SetMemoryLimit>(),
        violations::<SetPoolNotificationTarget>(),
        violations::<SetRemoteTarget>(),
        violations::<SetService>(),
        violations::<SetUps>(),
        violations::<SnapshotPolicy>(),
        violations::<UserSpec>(),
        violations::<WebConsoleProxy>(),
        violations::<WebConsoleSettings>(),
    ];
    assert_eq!(found.concat(), Vec::<String>::new());
}

fn job() -> Value {
    json!({
        "recovery_key": "age1",
        "spec": {
            "name": "nightly",
            "schedule": {"start": "02:00", "time_zone": "UTC", "days": [1, 5], "every_hours": 24},
            "selection": {"instances": [], "groups": ["web"]},
            "retention": {"daily": 30, "weekly": 26, "monthly": 24},
            "target": {"folder": "/backups"},
            "is_paused": true,
        },
    })
}

fn change_job(spec: &Value) -> Option<Value> {
    apply::<SetBackupJob>(&job(), &json!({ "spec": spec }))
}

#[test]
fn request_needs_only_the_members_that_change() {
    let expected = with_member(&job(), "/spec/schedule/start", Some(json!("03:00")));
    assert_eq!(
        change_job(&json!({"schedule": {"start": "03:00"}})),
        Some(expected)
    );
    assert_eq!(apply::<SetBackupJob>(&job(), &json!({})), Some(job()));
}

#[test]
fn lists_and_maps_are_replaced() {
    let changed = change_job(&json!({"schedule": {"days": [2]}})).unwrap();
    assert_eq!(changed["spec"]["schedule"]["days"], json!([2]));

    // A group that is left out must lose its access.
    let roles = json!({"staff": "admin", "students": "owner"});
    let stored = json!({"oidc": {"issuer": "https://id.example", "client_id": "pool", "roles": roles}});
    let body = json!({"oidc": {"roles": {"students": "owner"}}});
    let changed = apply::<WebConsoleSettings>(&stored, &body).unwrap();
    assert_eq!(changed["oidc"]["roles"], body["oidc"]["roles"]);
    assert_eq!(changed["oidc"]["client_id"], "pool");
}

#[test]
fn setting_one_alternative_drops_the_other() {
    let host = uuid::Uuid::from_u128(1);
    let changed = change_job(&json!({"target": {"machine": host}})).unwrap();
    assert_eq!(changed["spec"]["target"], json!({"folder": "", "machine": host}));

    let back = json!({"spec": {"target": {"folder": "/backups"}}});
    assert_eq!(apply::<SetBackupJob>(&changed, &back), Some(job()));
}

#[test]
fn another_variant_inherits_no_members() {
    let id = uuid::Uuid::max();
    let stored = json!({"target": {"kind": "instance", "id": id, "port": 80}, "is_public": true});
    let change = |target: Value| apply::<PublishedName>(&stored, &json!({ "target": target }));

    assert_eq!(change(json!({"port": 81})).unwrap()["target"]["id"], json!(id));
    assert_eq!(change(json!({"kind": "service"})), None);
}

#[test]
fn invalid_changes_are_refused() {
    for spec in [
        json!({"retension": {"daily": 1}}),
        json!({"retension": null}),
        json!({"retention": null}),
        json!({"retention": {}}),
        json!({"retention": {"daily": "many"}}),
        json!([]),
    ] {
        assert_eq!(change_job(&spec), None, "{spec}");
    }
}

fn change_spec(stored: &Value, changes: &Value) -> Option<Value> {
    let changed = apply::<CreateInstance>(&json!({ "spec": stored }), &json!({ "spec": changes }));
    changed.map(|request| request["spec"].clone())
}

#[test]
fn empty_value_removes_a_setting_and_may_be_repeated() {
    let stored = json!({
        "name": "db", "image": "nginx:1.27", "note": "Ann's", "description": "Orders", "placement": {"group": "shop"},
        "hardware": {"tpm": true}, "first_boot": {"user": "ann"}, "container": {"user": "www"},
        "firewall": {"inbound_policy": "drop"}, "autostart": {"priority": 2}, "ports": [{"guest": 80}],
    });
    let changes = json!({
        "note": "", "description": "", "placement": {"group": ""},
        "hardware": {}, "first_boot": {}, "container": {}, "firewall": {}, "autostart": {}, "ports": [],
    });
    let plain = json!(InstanceSpec::new("db", "nginx:1.27", 1, Mib(128)));
    assert_eq!(change_spec(&stored, &changes).as_ref(), Some(&plain));

    let repeated = with_member(&changes, "/placement", None);
    assert_eq!(change_spec(&plain, &repeated), Some(plain));
}

#[test]
fn spec_without_an_image_keeps_an_empty_hardware_section() {
    let stored = json!({"name": "db", "image": "", "hardware": {"tpm": true}});
    for removal in [Value::Null, json!({})] {
        let changed = change_spec(&stored, &json!({ "hardware": removal })).unwrap();
        assert_eq!(changed["hardware"], json!({}));
    }
}

#[test]
fn request_does_not_inherit_its_generation_or_the_start() {
    let stored = json!({"generation": 4, "start": true, "spec": {"name": "db", "image": "a"}});
    let change = |changes: Value| apply::<CreateInstance>(&stored, &changes).unwrap();

    assert_eq!(change(json!({"spec": {"vcpus": 2}}))["generation"], 1);
    assert_eq!(change(json!({"generation": 5}))["start"], false);
}

#[test]
fn shorthands_change_only_the_first_disk_and_nic() {
    let disks = json!([{"size_mib": 64, "storage": "ssd", "limit": {"mib_per_second": 5}}, {"size_mib": 32}]);
    let stored = json!({"name": "db", "image": "a", "disks": disks, "networks": [{}, {"lan": {}}]});
    let limit = json!({"mbit_per_second": 10});

    let changes = json!({"disk_mib": "96", "disk_limit": null, "network_limit": limit});
    let changed = change_spec(&stored, &changes).unwrap();
    assert_eq!(
        changed["disks"],
        json!([{"size_mib": 96, "storage": "ssd"}, {"size_mib": 32}])
    );
    assert_eq!(changed["networks"], json!([{"limit": limit}, {"lan": {}}]));

    assert_eq!(
        change_spec(&stored, &json!({"disk_mib": null})).unwrap()["disks"],
        disks
    );
    assert_eq!(change_spec(&stored, &json!({"disk_mib": 96, "disks": []})), None);
    assert_eq!(change_spec(&stored, &json!({"disk_mib": "large"})), None);
}

#[test]
fn settings_go_with_their_nic_and_their_container_image() {
    let hardware = json!({"nics": [{}, {"disconnected": true}], "boot_order": [{"kind": "nic", "index": 1}], "tpm": true});
    let stored = json!({
        "name": "db", "image": "nginx:1.27", "networks": [{}, {"lan": {}}], "hardware": hardware, "container": {"user": "www"},
    });

    let changed = change_spec(&stored, &json!({"networks": [{}], "image": "debian-13"})).unwrap();
    assert_eq!(changed["hardware"], json!({"nics": [{}], "tpm": true}));
    assert_eq!(changed.get("container"), None);
}

#[test]
fn owners_mark_goes_only_with_the_policy_that_a_request_sets() {
    let firewall =
        json!({"inbound_policy": "drop", "outbound_policy": "drop", "owner_policies": ["in", "out"]});
    let changes = json!({"firewall": {"inbound_policy": "drop"}});

    let changed = apply::<SetFirewall>(&json!({ "firewall": firewall }), &changes).unwrap();
    assert_eq!(changed["firewall"]["owner_policies"], json!(["out"]));
}

#[test]
fn each_user_of_a_request_names_what_is_unset() {
    let request = json!(SetUsers {
        users: vec![UserSpec::new("mei", UserRole::Owner)],
        update_existing: true,
    });
    assert_eq!(request.pointer("/users/0/class"), Some(&Value::Null));
    assert_eq!(request.pointer("/users/0/quota/vcpus"), Some(&Value::Null));
}

#[test]
fn edit_from_a_baseline_keeps_what_someone_else_has_changed() {
    let mut read = crate::UserSpec::new("mei", crate::UserRole::Admin);
    (read.class, read.quota.vcpus) = (Some("7b".to_owned()), Some(2));
    let mut meanwhile = read.clone();
    (meanwhile.role, meanwhile.quota.instances) = (crate::UserRole::Viewer, Some(1));
    let mut edited = read.clone();
    (edited.display_name, edited.class) = ("Mei".to_owned(), None);

    let mut request = super::to_request(&edited).unwrap();
    super::Baseline::at("", &read).omit_from(&mut request);

    assert_eq!(request, json!({"display_name": "Mei", "class": null}));
    assert_eq!(
        super::merge(meanwhile, request).unwrap(),
        json!({"name": "mei", "display_name": "Mei", "role": "viewer", "quota": {"vcpus": 2, "instances": 1}})
    );
}

/// Returns what the agent stores if it has `meanwhile` by the time that the edit of `read` arrives.
fn after_race<T: Editable>(read: &Value, edited: &Value, meanwhile: &Value) -> Value {
    let mut request = to_request(&parse::<T>(edited).unwrap()).unwrap();
    Baseline::at("", &parse::<T>(read).unwrap()).omit_from(&mut request);
    apply::<T>(meanwhile, &request).unwrap()
}

#[test]
fn name_is_public_only_for_the_target_that_was_exposed() {
    let name = |id: u128, port: u16, is_public: bool| {
        let id = uuid::Uuid::from_u128(id);
        let target = json!({"kind": "instance", "id": id, "port": port, "uses_tls": false});
        json!({"target": target, "is_public": is_public})
    };
    let race = after_race::<PublishedName>;
    let (private, exposed, retargeted) = (name(1, 80, false), name(1, 80, true), name(2, 80, false));

    assert_eq!(race(&private, &retargeted, &exposed), retargeted);
    assert_eq!(race(&private, &exposed, &retargeted), exposed);
    assert_eq!(race(&exposed, &name(1, 81, true), &private), name(1, 81, false));
}

#[test]
fn password_goes_only_to_the_server_that_its_sender_has_seen() {
    let ups = |name: &str, server: &str, password: Option<&str>| {
        let settings = json!({"name": name, "server": server, "port": 3493, "user": "monitor"});
        json!({"settings": settings, "password": password})
    };

    let stored = after_race::<SetUps>(
        &ups("rack", "seen", None),
        &ups("rack", "seen", Some("secret")),
        &ups("renamed", "other", None),
    );
    assert_eq!(
        (&stored["settings"]["name"], &stored["settings"]["server"]),
        (&json!("renamed"), &json!("seen"))
    );
}

#[test]
fn inseparable_settings_exist() {
    fn add<T: ToSchema>(schemas: &mut BTreeMap<String, Value>) {
        schemas.insert(T::name().into_owned(), json!(T::schema()));
    }

    let mut schemas = BTreeMap::new();
    for add_schema in [
        add::<AcmeOrder>,
        add::<DnsSettings>,
        add::<LdapSettings>,
        add::<MailServer>,
        add::<OidcSettings>,
        add::<ProxySettings>,
        add::<PublishedName>,
        add::<Registry>,
        add::<S3Bucket>,
        add::<SetUps>,
        add::<SftpFolder>,
    ] {
        add_schema(&mut schemas);
    }

    for (owner, paths) in INSEPARABLE {
        for member in paths.iter().filter_map(|path| path.split('/').next()) {
            assert!(
                schemas[owner]["properties"].get(member).is_some(),
                "{owner}.{member}"
            );
        }
    }
}
