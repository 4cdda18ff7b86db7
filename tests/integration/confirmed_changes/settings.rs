//! The settings that the test edits, at least one of each gossiped store, and the requests for them.

use api::{Author, ChangedObject, PoolRecord, Timestamp};
use serde_json::{Value, json};
use uuid::Uuid;

const ID: &str = "0198c0de-0000-7000-8000-000000000001";
/// A public key whose private half nobody needs.
const RECOVERY_KEY: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";

/// Something that the pool keeps on every host.
#[derive(Debug)]
pub struct Object {
    pub kind: ChangedObject,
    /// The path that returns it, and its JSON pointer in the response.
    pub read: (&'static str, &'static str),
    /// The method and the path of an edit, with `ID` for the object's ID.
    write: (&'static str, &'static str),
    /// Returns the body of an edit from the changed members, the object as it was read, and the host.
    body: fn(Value, &Value, Uuid) -> Value,
}

impl Object {
    pub fn edit(&self, changes: Value, read: &Value, host: Uuid) -> Request {
        request(self.write.0, self.write.1, (self.body)(changes, read, host))
    }
}

/// One field of an [`Object`].
#[derive(Debug)]
pub struct Setting {
    pub object: &'static Object,
    /// The JSON pointer in the object.
    pub pointer: &'static str,
    /// How a report names it.
    pub field: &'static str,
    /// Returns a value from the number of the edit.
    pub value: fn(u64) -> Value,
}

impl Setting {
    /// Returns whether an edit adds an item, instead of replacing the value.
    pub fn is_list(&self) -> bool {
        ["rules", "passkeys", "ports"].contains(&self.field)
    }
}

#[derive(Debug)]
pub struct Request {
    pub method: &'static str,
    pub path: String,
    pub body: Value,
}

pub fn request(method: &'static str, path: &str, body: Value) -> Request {
    Request {
        method,
        path: path.replace("ID", ID),
        body,
    }
}

static USER: Object = Object {
    kind: ChangedObject::User,
    read: ("/v1/user-set", "/users/0/user/spec"),
    write: ("POST", "/v1/users"),
    body: |mut changes, _, _| {
        changes["name"] = json!("mei");
        json!({"users": [changes], "update_existing": true})
    },
};
static FIREWALL: Object = Object {
    kind: ChangedObject::GroupFirewall,
    read: ("/v1/firewall-groups", "/0/firewall"),
    write: ("PUT", "/v1/firewall-groups/web"),
    body: |changes, read, _| json!({"firewall": changes, "replaces": read}),
};
static SERVICE: Object = Object {
    kind: ChangedObject::Service,
    read: ("/v1/services", "/0"),
    write: ("PUT", "/v1/services/ID"),
    body: |mut changes, read, _| {
        changes["generation"] = json!(read["generation"].as_u64().map(|generation| generation + 1));
        changes
    },
};
static JOB: Object = Object {
    kind: ChangedObject::BackupJob,
    read: ("/v1/backup-jobs", "/jobs/0/spec"),
    write: ("PUT", "/v1/backup-jobs/ID"),
    body: |changes, _, _| json!({"spec": changes}),
};
static TARGET: Object = Object {
    kind: ChangedObject::BackupTarget,
    read: ("/v1/backup-targets", "/targets/0/spec"),
    write: ("PUT", "/v1/backup-targets/ID"),
    body: |changes, _, _| json!({"spec": changes}),
};
static OFFSITE_COPY: Object = Object {
    kind: ChangedObject::OffsiteCopy,
    read: ("/v1/backups", "/jobs/0/offsite/copy"),
    write: ("PUT", "/v1/backup-jobs/ID/offsite-copy"),
    body: |changes, _, _| changes,
};
static RESTORE_TESTS: Object = Object {
    kind: ChangedObject::RestoreTests,
    read: ("/v1/restore-test-schedules", "/schedules/0/schedule"),
    write: ("PUT", "/v1/backup-jobs/ID/restore-test"),
    body: |changes, _, _| changes,
};
static MAIL_SERVER: Object = Object {
    kind: ChangedObject::PoolSetting,
    read: ("/v1/records?prefix=notifications/mail-server", "/records/0/value"),
    write: ("PUT", "/v1/notifications/mail-server"),
    body: |changes, _, _| changes,
};
static AUTOMATION: Object = Object {
    kind: ChangedObject::PoolSetting,
    read: ("/v1/pool", "/upkeep"),
    write: ("PUT", "/v1/upkeep"),
    body: |changes, _, _| changes,
};
static TEMPLATE: Object = Object {
    kind: ChangedObject::Template,
    read: ("/v1/records?prefix=shared/templates/", "/records/0"),
    write: ("PATCH", "/v1/records"),
    body: |changes, read, host| json!({"records": [edited_record(&changes, read, host)]}),
};
static CREDENTIALS: Object = Object {
    kind: ChangedObject::Credentials,
    read: ("/v1/records?prefix=accounts", "/records/0"),
    write: ("PUT", "/v1/users/ID/credentials"),
    body: |changes, read, host| json!(edited_record(&changes, read, host)),
};
static GATEWAY: Object = Object {
    kind: ChangedObject::Gateway,
    read: ("/v1/pool", ""),
    write: ("PUT", "/v1/pool"),
    body: |changes, read, _| {
        let mut pool = read.clone();
        let gateway = &mut pool["doors"][0];
        gateway["generation"] = json!(gateway["generation"].as_u64().map(|generation| generation + 1));
        gateway["ports"] = changes["doors"]["0"]["ports"].clone();
        json!({"pool": pool})
    },
};

/// Edits a record as the desktop app and the web console do.
fn edited_record(changes: &Value, read: &Value, host: Uuid) -> PoolRecord {
    let record: PoolRecord = serde_json::from_value(read.clone()).expect("record is valid");
    let mut value = record.value.clone();
    for (name, member) in changes["value"].as_object().into_iter().flatten() {
        value[name] = member.clone();
    }
    record.edited_by(Author::person(host, Timestamp::default()), value)
}

const fn setting(
    object: &'static Object,
    pointer: &'static str,
    field: &'static str,
    value: fn(u64) -> Value,
) -> Setting {
    Setting {
        object,
        pointer,
        field,
        value,
    }
}

fn count(number: u64) -> Value {
    json!(1 + number % 30)
}

fn name(number: u64) -> Value {
    json!(format!("name-{number}"))
}

pub static SETTINGS: [Setting; 22] = [
    setting(&USER, "/display_name", "display_name", name),
    setting(&USER, "/role", "role", |number| {
        json!(
            ["viewer", "operator", "admin"]
                .iter()
                .cycle()
                .nth(usize::try_from(number).unwrap_or(0))
        )
    }),
    setting(&USER, "/quota/vcpus", "quota.vcpus", count),
    setting(
        &FIREWALL,
        "/rules",
        "rules",
        |number| json!({"direction": "in", "action": "drop", "comment": name(number), "enabled": true}),
    ),
    setting(&FIREWALL, "/inbound_policy", "inbound_policy", |number| {
        json!(if number % 2 == 0 { "drop" } else { "reject" })
    }),
    setting(&SERVICE, "/spec/check_path", "spec.check_path", |number| {
        json!(format!("/{number}"))
    }),
    setting(&SERVICE, "/spec/scale/members_max", "spec.scale", |number| {
        json!(2 + number % 8)
    }),
    setting(&JOB, "/name", "name", name),
    setting(&JOB, "/retention/daily", "retention.daily", count),
    setting(&TARGET, "/name", "name", name),
    setting(&TARGET, "/s3/region", "", name),
    setting(&OFFSITE_COPY, "/retention/weekly", "retention.weekly", count),
    setting(&OFFSITE_COPY, "/upload_mbit_per_s", "upload_mbit_per_s", count),
    setting(&RESTORE_TESTS, "/start", "", |number| {
        json!(format!("03:{:02}", number % 60))
    }),
    setting(&MAIL_SERVER, "/sender", "sender", |number| {
        json!(format!("pool-{number}@example.org"))
    }),
    setting(&MAIL_SERVER, "/port", "", count),
    setting(&AUTOMATION, "/balance", "balance", |number| {
        json!(number % 2 == 0)
    }),
    setting(&TEMPLATE, "/value/title", "title", name),
    setting(
        &TEMPLATE,
        "/value/spec",
        "",
        |number| json!({"image": name(number)}),
    ),
    setting(&CREDENTIALS, "/value/passkeys", "passkeys", name),
    setting(
        &CREDENTIALS,
        "/value/password",
        "password",
        |number| json!({"hash": name(number)}),
    ),
    setting(
        &GATEWAY,
        "/doors/0/ports",
        "ports",
        |number| json!({"port": 1 + number % 60_000, "leads_to": ID, "guest": 80}),
    ),
];

/// Returns the requests that create every object. None of them does any work, or reaches beyond its host.
pub fn creations() -> Vec<Request> {
    let schedule = json!({"start": "02:00", "time_zone": "UTC", "every_hours": 24});
    let retention = json!({"daily": 7, "weekly": 0, "monthly": 0});
    let job = json!({
        "id": ID,
        "spec": {"name": "Nightly", "schedule": schedule, "retention": retention, "target": {"folder": "/nonexistent"}, "is_paused": true},
        "recovery_key": RECOVERY_KEY,
        "changed_at": "2026-01-01T00:00:00Z",
        "scheduled_since": "2026-01-01T00:00:00Z",
    });
    let bucket = json!({"endpoint": "http://127.0.0.1:1", "bucket": "vault", "access_key_id": "KEY"});
    let service = json!({
        "name": "web",
        "member_port": 80,
        "check_path": "/",
        "scale": {"members_min": 1, "members_max": 2},
        "member": {"name": "web", "image": "absent", "vcpus": 1, "memory_mib": 128},
    });
    let records = json!([
        {"key": "shared/templates/web", "version": 1, "value": {"title": "Web"}},
        {"key": format!("accounts/{ID}/credentials/1"), "version": 1, "value": {"passkeys": []}},
    ]);

    vec![
        request(
            "POST",
            "/v1/users",
            json!({"users": [{"name": "mei", "role": "admin"}]}),
        ),
        request(
            "PUT",
            "/v1/firewall-groups/web",
            json!({"firewall": {"inbound_policy": "drop"}}),
        ),
        request(
            "PUT",
            "/v1/services/ID",
            json!({"generation": 1, "spec": service}),
        ),
        request("PATCH", "/v1/backup-jobs", json!({"jobs": [job], "deleted": []})),
        request(
            "PUT",
            "/v1/backup-targets/ID",
            json!({"spec": {"name": "Vault", "s3": bucket}, "secret_access_key": "secret"}),
        ),
        request(
            "PUT",
            "/v1/backup-jobs/ID/offsite-copy",
            json!({"target": {"folder": format!("target:{ID}")}, "retention": retention}),
        ),
        request("PUT", "/v1/backup-jobs/ID/restore-test", schedule),
        request(
            "PUT",
            "/v1/notifications/mail-server",
            json!({"host": "127.0.0.1", "port": 1, "encryption": "starttls", "sender": "pool@example.org"}),
        ),
        request("PUT", "/v1/upkeep", json!({"balance": true})),
        request("PATCH", "/v1/records", json!({"records": records})),
    ]
}

/// Returns the request that gives a pool a gateway without any address.
pub fn gateway_creation(mut pool: Value) -> Request {
    let key = format!("{}A=", "k".repeat(42));
    pool["doors"] = json!([
        {"machine": ID, "generation": 1, "number": 2, "name": "gate", "key": key, "port": 7766, "hosts": [], "ports": []}
    ]);
    request("PUT", "/v1/pool", json!({"pool": pool}))
}
