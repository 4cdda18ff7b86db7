//! The bodies that are edits, and which of their members depend on each other.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::Editable;
use crate::strict::{self, Malformed};
use crate::{
    AppDefinition, AppProject, AppSettings, BackupConfig, BackupExpiry, BootDeviceKind, CreateInstance,
    DiskLimit, DiskSpec, DomainSettings, EnableMetricsListener, Firewall, FirewallDirection, Hardware,
    HardwareConfig, InstanceSpec, LdapSettings, MailServer, Mib, NetworkLimit, NotificationTarget,
    OffsiteCopy, Overcommit, PowerSchedule, ProxySettings, PublishedName, Registry, ReplicationRequest,
    Schedule, ServiceScale, ServiceSpec, SetBackupJob, SetCertificate, SetFirewall, SetLanNetwork,
    SetMemoryLimit, SetPoolNotificationTarget, SetRemoteTarget, SetService, SetUps, SnapshotPolicy, UserSpec,
    WebConsoleProxy, WebConsoleSettings,
};

impl Editable for AppDefinition {}
impl Editable for AppProject {}
impl Editable for AppSettings {}
impl Editable for BackupExpiry {}
impl Editable for DomainSettings {}
impl Editable for EnableMetricsListener {}
impl Editable for LdapSettings {}
impl Editable for Overcommit {}
impl Editable for PowerSchedule {}
impl Editable for PublishedName {}
impl Editable for ReplicationRequest {}
impl Editable for Schedule {}
impl Editable for ServiceScale {}
impl Editable for SetMemoryLimit {}
impl Editable for SnapshotPolicy {}
impl Editable for UserSpec {}
impl Editable for WebConsoleProxy {}
impl Editable for WebConsoleSettings {}

impl Editable for BackupConfig {
    const ALTERNATIVES: &[[&str; 2]] = &[["/folder", "/machine"]];
}

impl Editable for MailServer {
    const ALTERNATIVES: &[[&str; 2]] = &[["/password", "/oauth2"]];
    const NOT_MERGED: &[&str] = &["/password"];
}

impl Editable for NotificationTarget {
    const NOT_MERGED: &[&str] = &["/generation"];
}

impl Editable for OffsiteCopy {
    const ALTERNATIVES: &[[&str; 2]] = &[["/target/folder", "/target/machine"]];
}

impl Editable for ProxySettings {
    const NOT_MERGED: &[&str] = &["/password"];
}

impl Editable for Registry {
    const ALTERNATIVES: &[[&str; 2]] = &[["/ca_certificate", "/plain_http"]];
    const NOT_MERGED: &[&str] = &["/password"];
}

impl Editable for SetBackupJob {
    const ALTERNATIVES: &[[&str; 2]] = &[["/spec/target/folder", "/spec/target/machine"]];
}

impl Editable for SetCertificate {
    const ALTERNATIVES: &[[&str; 2]] = &[["/acme", "/pem"]];
    const NOT_MERGED: &[&str] = &["/pem"];
}

impl Editable for SetLanNetwork {
    const NOT_MERGED: &[&str] = &["/force"];
}

impl Editable for SetPoolNotificationTarget {
    const NOT_MERGED: &[&str] = &["/address"];
}

impl Editable for SetRemoteTarget {
    const ALTERNATIVES: &[[&str; 2]] = &[["/spec/s3", "/spec/sftp"]];
    const NOT_MERGED: &[&str] = &["/secret_access_key"];
}

impl Editable for SetUps {
    const NOT_MERGED: &[&str] = &["/password"];
}

impl Editable for CreateInstance {
    const NOT_MERGED: &[&str] = &["/generation", "/start"];

    fn prepare(&mut self, changes: &mut Value) -> Result<(), Malformed> {
        prepare_member(&mut self.spec, changes, "spec")
    }
}

impl Editable for SetService {
    const NOT_MERGED: &[&str] = &["/generation"];

    fn prepare(&mut self, changes: &mut Value) -> Result<(), Malformed> {
        prepare_member(&mut self.spec, changes, "spec")
    }
}

impl Editable for ServiceSpec {
    fn prepare(&mut self, changes: &mut Value) -> Result<(), Malformed> {
        prepare_member(&mut self.member, changes, "member")
    }
}

impl Editable for SetFirewall {
    const NOT_MERGED: &[&str] = &["/replaces"];

    fn prepare(&mut self, changes: &mut Value) -> Result<(), Malformed> {
        prepare_member(&mut self.firewall, changes, "firewall")
    }
}

impl Editable for Firewall {
    /// The owner's mark is part of a policy, as it is of a rule, so a request that sets the policy has to repeat it.
    fn prepare(&mut self, changes: &mut Value) -> Result<(), Malformed> {
        self.owner_policies.retain(|direction| {
            let policy = if *direction == FirewallDirection::In {
                "inbound_policy"
            } else {
                "outbound_policy"
            };
            changes.get(policy).is_none()
        });
        Ok(())
    }
}

impl Editable for HardwareConfig {
    fn prepare(&mut self, changes: &mut Value) -> Result<(), Malformed> {
        drop_removed_nics(&mut self.hardware, changes);
        Ok(())
    }
}

impl Editable for InstanceSpec {
    fn prepare(&mut self, changes: &mut Value) -> Result<(), Malformed> {
        if let Some(hardware) = &mut self.hardware {
            drop_removed_nics(hardware, changes);
        }
        if let Some(firewall) = &mut self.firewall {
            prepare_member(&mut **firewall, changes, "firewall")?;
        }
        let Some(changes) = changes.as_object_mut() else {
            return Ok(());
        };

        // A service may change to an image that is not a container's.
        if let Some(image) = changes.get("image").and_then(Value::as_str) {
            image.clone_into(&mut self.image);
            if !self.is_container() {
                self.container = None;
            }
        }

        // Only the section makes a spec without an image valid, so there it is reset instead of removed.
        if self.image().is_none()
            && let Some(change) = changes.get_mut("hardware")
            && (change.is_null() || change.as_object().is_some_and(Map::is_empty))
        {
            *change = Value::Object(Map::new());
            self.hardware = Some(Box::default());
        }

        apply_shorthands(self, changes)
    }
}

fn prepare_member<T: Editable>(stored: &mut T, changes: &mut Value, name: &str) -> Result<(), Malformed> {
    changes
        .get_mut(name)
        .map_or(Ok(()), |changes| stored.prepare(changes))
}

/// The settings of a NIC go with it.
fn drop_removed_nics(hardware: &mut Hardware, changes: &Value) {
    let count = match changes.get("networks") {
        Some(Value::Array(networks)) => networks.len(),
        // The default.
        Some(Value::Null) => 1,
        _ => return,
    };

    hardware.nics.truncate(count);
    hardware
        .boot_order
        .retain(|device| device.kind != BootDeviceKind::Nic || usize::from(device.index) < count);
}

/// Applies `disk_mib`, `disk_limit` and `network_limit` to the first disk and NIC. Beside its list, a shorthand stays
/// in `changes` for the parser to refuse.
fn apply_shorthands(spec: &mut InstanceSpec, changes: &mut Map<String, Value>) -> Result<(), Malformed> {
    if !changes.contains_key("disks") {
        match take::<Option<Mib>>(changes, "disk_mib")?.flatten() {
            Some(Mib::ZERO) => spec.disks.clear(),
            Some(size) if spec.disks.is_empty() => spec.disks.push(DiskSpec::new(size)),
            Some(size) => spec.disks[0].size_mib = size,
            None => {}
        }
        if let Some(limit) = take::<DiskLimit>(changes, "disk_limit")?
            && let Some(disk) = spec.disks.first_mut()
        {
            disk.limit = limit;
        }
    }

    if !changes.contains_key("networks")
        && let Some(limit) = take::<NetworkLimit>(changes, "network_limit")?
        && let Some(network) = spec.networks.first_mut()
    {
        network.limit = limit;
    }
    Ok(())
}

/// Takes the value out of a member, and parses it. `null` stands for the default.
fn take<T: DeserializeOwned + Default>(
    changes: &mut Map<String, Value>,
    name: &str,
) -> Result<Option<T>, Malformed> {
    let Some(change) = changes.get_mut(name).map(Value::take) else {
        return Ok(None);
    };

    let parsed = strict::from_slice::<Option<T>>(change.to_string().as_bytes());
    let parsed = parsed.map_err(|Malformed { field, reason }| Malformed {
        field: field.or_else(|| Some(name.to_owned())),
        reason: format!("{name}: {reason}"),
    })?;
    Ok(Some(parsed.unwrap_or_default()))
}
