//! Repairs the certificates of authorities that releases up to 0.4.0 have stored in pool records as they were pasted.

use api::PoolRecord;
use pki::pem_repair::repair_authority;
use serde_json::Value;

use super::records::RecordStore;

const PREFIXES: [&str; 4] = [
    "certificates/",
    "domain/",
    "notifications/mail-server",
    "registries/",
];
const MEMBERS: [&str; 2] = ["ca_certificate", "directory_ca"];

/// Returns the repaired versions of the records that need it.
pub fn repaired_records(records: &RecordStore) -> Vec<PoolRecord> {
    let stored = PREFIXES.iter().flat_map(|prefix| records.list(prefix));
    stored
        .filter_map(|mut record| {
            // Every host arrives at the same record, and any edit since wins over it.
            record.version = record.version.saturating_add(1);
            repair_members(&mut record.value).then_some(record)
        })
        .collect()
}

/// Returns whether anything has changed.
fn repair_members(value: &mut Value) -> bool {
    let mut has_changed = false;
    for (name, member) in value.as_object_mut().into_iter().flatten() {
        has_changed |= match member {
            Value::String(text) => MEMBERS.contains(&name.as_str()) && repair_authority(text),
            nested => repair_members(nested),
        };
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pki::{pem, self_signed};
    use serde_json::json;

    use super::*;
    use crate::state::tombstones::Tombstones;

    #[test]
    fn order_and_its_certificate_are_repaired_alike_and_once() {
        let dir = tempfile::tempdir().unwrap();
        let records = RecordStore::open(
            dir.path(),
            &Arc::new(Tombstones::open(dir.path())),
            uuid::Uuid::nil(),
        );
        let clean = self_signed::generate(vec!["authority.example".to_owned()], 0).unwrap();
        let order = json!({"directory_ca": clean.replace('\n', "\\n")});
        let stored = vec![
            records.edit("certificates/1/issued", json!({"order": order})),
            records.edit("certificates/1/order", order),
        ];
        records.merge(stored).unwrap();

        records.merge(repaired_records(&records)).unwrap();

        let order: Value = records.get("certificates/1/order").unwrap();
        let repaired = order["directory_ca"].as_str().unwrap();
        assert_eq!(pem::certificates(repaired), pem::certificates(&clean));
        assert_eq!(
            records.get("certificates/1/issued"),
            Some(json!({"order": order}))
        );
        assert_eq!(repaired_records(&records), []);
    }
}
