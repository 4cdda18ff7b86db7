//! `hardware`: shows and changes an instance's virtual hardware as `KEY=VALUE` settings.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use api::strict::Malformed;
use api::{HardwareConfig, Instance, MoveDisk};
use serde_json::{Value, json};

use super::client::{AgentClient, RequestError};
use super::instances::Located;
use super::table::{Align, Table};
use super::wait::{KnownTasks, Waiter};
use super::{CommandError, print_notice};
use crate::args::{CommonArgs, HardwareCommand, HardwareInstanceArgs, HardwareSetting};

/// Keys that are fields of the spec itself. All others are in its hardware section.
const SPEC_KEYS: [&str; 3] = ["vcpus", "memory_mib", "networks"];
/// Limits list positions, so that a typo cannot create a huge list.
const INDEX_MAX: usize = 4_095;

/// Runs a `hardware` subcommand.
pub async fn run(common: &CommonArgs, command: HardwareCommand) -> Result<ExitCode, CommandError> {
    match command {
        HardwareCommand::Show { instance, output } => {
            let (_, instance) = find_instance(common, &instance).await?;
            if output.json {
                let current = instance.spec.hardware_config();
                super::output::print_json(
                    &json!({"current": current, "pending": instance.pending_hardware}),
                )?;
            } else {
                super::print(&format_table(&instance))?;
            }
        }
        HardwareCommand::Set(args) => {
            let (agent, instance) = find_instance(common, &args.instance).await?;
            let latest =
                (instance.pending_hardware).map_or_else(|| instance.spec.hardware_config(), |config| *config);
            let context = agent.editing("", Some(&latest));
            let config = apply(&latest, &args.settings).map_err(RequestError::InvalidHardware)?;
            let updated = agent.client.set_hardware(&context, instance.id, &config).await;
            let updated = updated.map_err(|err| agent.wrap_error(err))?;
            let name = &updated.spec.name;
            print_notice(&match &updated.pending_hardware {
                Some(pending) if updated.spec.can_resize_live(pending) => format!(
                    "{name} is releasing memory; `millpondctl hardware show {name}` shows when it is done"
                ),
                Some(_) => format!(
                    "{name} has pending changes; apply them with `millpondctl instance restart {name}`"
                ),
                None => format!("changed the hardware of {name}"),
            });
        }
        HardwareCommand::Discard(args) => {
            let (agent, instance) = find_instance(common, &args).await?;
            let discarded = agent
                .client
                .discard_pending_hardware(&agent.context, instance.id)
                .await;
            discarded.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!(
                "discarded the pending changes of {}",
                instance.spec.name
            ));
        }
        HardwareCommand::DeleteDisk {
            instance,
            disk,
            confirmation,
        } => {
            let Located { agent, instance } =
                super::instances::locate_strict(common, &instance.target, &instance.name).await?;
            let name = &instance.spec.name;
            super::output::confirm(
                confirmation,
                &format!("delete disk {disk} of {name} with its data"),
            )?;
            let deleted = agent
                .client
                .delete_disk(&agent.context, instance.id, &api::DeleteDisk { disk })
                .await;
            deleted.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("deleted disk {disk} of {name}"));
        }
        HardwareCommand::MoveDisk(args) => {
            let agent = AgentClient::connect(common, &args.instance.target).await?;
            let Located { agent, instance } = agent.find_instance_strict(&args.instance.name).await?;
            let request = MoveDisk {
                disk: args.disk,
                storage: args.storage,
                delete_snapshots: args.delete_snapshots,
            };
            let known = KnownTasks::fetch(&agent).await?;
            let moving = agent
                .client
                .move_disk(&agent.context, instance.id, &request)
                .await;
            let moving = moving.map_err(|err| agent.wrap_error(err))?;
            let (disk, name) = (args.disk, moving.spec.name);
            let waiter = Waiter::if_requested(args.wait).filter(|_| moving.disk_move.is_some());
            if let Some(waiter) = waiter {
                let is_move =
                    |task: &api::Task| task.kind == api::TaskKind::DiskMove && task.target.name == name;
                Box::pin(waiter.new_task(&agent, &known, is_move)).await?;
            }
            print_notice(&match moving.disk_move {
                Some(_) if waiter.is_some() => format!("moved disk {disk} of {name}"),
                Some(_) => {
                    format!("moving disk {disk} of {name}; `millpondctl task list` shows the progress")
                }
                None => format!("disk {disk} of {name} is already on that storage"),
            });
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn find_instance(
    common: &CommonArgs,
    args: &HardwareInstanceArgs,
) -> Result<(AgentClient, Instance), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let found = agent.find_instance(&args.name).await?;
    Ok((found.agent, found.instance))
}

/// Returns `config` with the settings applied in order.
fn apply(config: &HardwareConfig, settings: &[HardwareSetting]) -> Result<HardwareConfig, Malformed> {
    let mut document = json!(config);
    for HardwareSetting { path, value } in settings {
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        let root = if path.first().is_some_and(|key| SPEC_KEYS.contains(key)) {
            &mut document
        } else {
            &mut document["hardware"]
        };
        set(root, &path, value.clone()).ok_or_else(|| Malformed {
            field: None,
            reason: format!("{} is not a setting", path.join(".")),
        })?;
        // The two lists describe the same NICs, so their positions must stay aligned.
        if let (["networks", index], None) = (path.as_slice(), value) {
            set(&mut document["hardware"], &["nics", index], None);
        }
    }
    api::strict::from_slice(document.to_string().as_bytes())
}

/// Sets or removes the value at `path`, creating what leads to it. Returns `None` if the path does not fit the
/// document.
fn set(node: &mut Value, path: &[&str], value: Option<Value>) -> Option<()> {
    let (key, rest) = path.split_first()?;
    let is_removal = rest.is_empty() && value.is_none();
    let index = key.parse::<usize>().ok().filter(|index| *index <= INDEX_MAX);
    if node.is_null() {
        *node = if index.is_some() { json!([]) } else { json!({}) };
    }
    let child = match (node, index) {
        (Value::Array(items), Some(index)) if is_removal => {
            if index < items.len() {
                items.remove(index);
            }
            return Some(());
        }
        (Value::Array(items), Some(index)) => {
            items.resize(items.len().max(index + 1), json!({}));
            items.get_mut(index)?
        }
        // `null` means absent to the API, which still rejects an unknown key.
        (Value::Object(members), None) => members.entry(*key).or_insert(Value::Null),
        _ => return None,
    };
    if rest.is_empty() {
        *child = value.unwrap_or_default();
        return Some(());
    }
    set(child, rest, value)
}

/// Returns the settings of `config` by the keys that `hardware set` accepts.
fn flatten(config: &HardwareConfig) -> BTreeMap<String, String> {
    fn visit(key: &str, value: &Value, settings: &mut BTreeMap<String, String>) {
        let children: Vec<(String, &Value)> = match value {
            Value::Object(members) => members
                .iter()
                .map(|(name, child)| (name.clone(), child))
                .collect(),
            Value::Array(items) => (0_usize..).map(|index| index.to_string()).zip(items).collect(),
            _ => Vec::new(),
        };
        if children.is_empty() && key != "hardware" {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            settings.insert(key.trim_start_matches("hardware.").to_owned(), text);
        }
        for (name, child) in children {
            visit(format!("{key}.{name}").trim_start_matches('.'), child, settings);
        }
    }
    let mut settings = BTreeMap::new();
    visit("", &json!(config), &mut settings);
    settings
}

fn format_table(instance: &Instance) -> String {
    let current = flatten(&instance.spec.hardware_config());
    let pending = instance
        .pending_hardware
        .as_deref()
        .map_or_else(|| current.clone(), flatten);
    let mut table = Table::new(0, &[Align::Left; 3]);
    table.row([
        "SETTING",
        "VALUE",
        if current == pending { "" } else { "PENDING" },
    ]);
    for key in current.keys().chain(pending.keys()).collect::<BTreeSet<_>>() {
        let [value, next] =
            [&current, &pending].map(|settings| settings.get(key).map_or("-", String::as_str));
        table.row([key.as_str(), value, if next == value { "" } else { next }]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use api::{InstanceSpec, Mib};

    use super::*;

    fn after(settings: &[&str]) -> Result<HardwareConfig, Malformed> {
        let settings: Vec<HardwareSetting> = settings.iter().map(|text| text.parse().unwrap()).collect();
        apply(
            &InstanceSpec::new("web", "debian", 1, Mib(512)).hardware_config(),
            &settings,
        )
    }

    #[test]
    fn settings_reach_the_spec_and_its_hardware_section() {
        let config = after(&[
            "vcpus=4",
            "tpm=true",
            "machine-type=i440fx",
            "disks.1.bus=ide",
            "cd_drives.0.image=",
        ]);
        let hardware =
            json!({"machine_type": "i440fx", "tpm": true, "disks": [{}, {"bus": "ide"}], "cd_drives": [{}]});
        assert_eq!(
            json!(config.unwrap()),
            json!({"vcpus": 4, "memory_mib": 512, "networks": [{}], "hardware": hardware})
        );
    }

    #[test]
    fn removing_a_network_removes_its_nic_settings() {
        let nics = [
            "networks.1.lan={}",
            "nics.1.model=e1000",
            "networks.2.lan.vlan=20",
            "nics.2.model=vmxnet3",
        ];
        let config = after(&[nics.as_slice(), &["networks.1="]].concat()).unwrap();
        assert_eq!(json!(config.networks), json!([{}, {"lan": {"vlan": 20}}]));
        assert_eq!(json!(config.hardware.nics), json!([{}, {"model": "vmxnet3"}]));
    }

    #[test]
    fn shown_settings_can_be_set_again() {
        let config = after(&[
            "networks.1.lan={}",
            "nics.1.trunk=[10,20]",
            "cd_drives=[]",
            "os=windows",
        ])
        .unwrap();
        let shown: Vec<String> = flatten(&config)
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        assert_eq!(
            after(&shown.iter().map(String::as_str).collect::<Vec<_>>()),
            Ok(config)
        );
    }

    #[test]
    fn mistyped_setting_is_named() {
        for (setting, name) in [
            ("bios=ovmf", "bios"),
            ("vcpus.max=4", "vcpus.max"),
            ("vcpus=many", "vcpus"),
            ("networks.99999999.lan={}", "networks.99999999"),
        ] {
            let reason = after(&[setting]).unwrap_err().reason;
            assert!(reason.contains(name), "{setting}: {reason}");
        }
    }
}
