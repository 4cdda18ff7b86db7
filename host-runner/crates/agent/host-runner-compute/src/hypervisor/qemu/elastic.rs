//! QEMU's memory devices and vCPU hot-plug.
//!
//! The command line depends only on the spec, not on how the guest reached its size, so the destination of a migration
//! builds matching hardware. That is why memory is one virtio-mem device rather than a list of DIMMs.

use std::collections::BTreeMap;

use api::Mib;
use async_trait::async_trait;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Number, Value, json};

use super::arguments::CommandLine;
use super::pci_slots::PciDevice;
use super::qmp::Qmp;
use crate::hypervisor::elastic::{BalloonStatus, ElasticGuest};
use crate::hypervisor::{HypervisorError, LaunchConfig};

const MEMORY_DEVICE_ID: &str = "hotmem";
const MEMORY_DEVICE_PATH: &str = "/machine/peripheral/hotmem";
const BALLOON_PATH: &str = "/machine/peripheral/balloon";

/// Returns the size of the virtio-mem device, if the guest has one.
fn pluggable_memory(config: &LaunchConfig) -> Option<Mib> {
    let size = config
        .requested
        .hotplugged_memory(config.requested.hotplug?.memory_max_mib);
    (size > Mib::ZERO).then_some(size)
}

pub fn pci_device(config: &LaunchConfig) -> Option<PciDevice> {
    pluggable_memory(config).map(|_| PciDevice::new(MEMORY_DEVICE_ID))
}

pub fn add_memory(line: &mut CommandLine, config: &LaunchConfig) {
    let Mib(boot) = config.boot_memory();
    let Some(Mib(pluggable)) = pluggable_memory(config) else {
        line.option("-m", format!("size={boot}M"));
        return;
    };
    line.option("-m", format!("size={boot}M,maxmem={}M", boot + pluggable));
    // The daemons of shared folders access the guest's memory directly.
    let backend = if config.passthrough.folders.is_empty() {
        "ram"
    } else {
        "memfd,share=on"
    };
    line.option(
        "-object",
        format!("memory-backend-{backend},id=hotram,size={pluggable}M,reserve=off"),
    );
    let Mib(plugged) = config.requested.hotplugged_memory(config.memory);
    line.device(
        MEMORY_DEVICE_ID,
        &format!(
            "virtio-mem-pci,id={MEMORY_DEVICE_ID},memdev=hotram,block-size=2M,requested-size={plugged}M"
        ),
    );
}

pub fn add_balloon(line: &mut CommandLine, config: &LaunchConfig) {
    // A PCI device of the host may access any page, so all of them stay pinned.
    if !config.passthrough.pci.is_empty() {
        return;
    }
    // A borrower must not take back memory that another guest has by now.
    let may_deflate = if config.requested.guaranteed_memory_mib.is_some() {
        "off"
    } else {
        "on"
    };
    line.device(
        "balloon",
        &format!("virtio-balloon-pci,id=balloon,free-page-reporting=on,deflate-on-oom={may_deflate}"),
    );
}

/// A place for one vCPU, from `query-hotpluggable-cpus`.
#[derive(Deserialize)]
struct VcpuSlot {
    #[serde(rename = "type")]
    driver: String,
    /// `device_add` needs all of these, and which there are depends on the machine and on QEMU's version.
    #[serde(rename = "props")]
    topology_ids: BTreeMap<String, i64>,
    /// Present if the slot has a vCPU.
    #[serde(rename = "qom-path")]
    vcpu_path: Option<String>,
}

impl VcpuSlot {
    /// Returns a key for the order in which `-smp` fills the slots.
    fn position(&self) -> [Option<i64>; 3] {
        ["socket-id", "core-id", "thread-id"].map(|level| self.topology_ids.get(level).copied())
    }

    fn device_arguments(self, index: u32) -> Value {
        let mut arguments = Map::new();
        for (level, id) in self.topology_ids {
            arguments.insert(level, id.into());
        }
        arguments.insert("driver".to_owned(), self.driver.into());
        arguments.insert("id".to_owned(), format!("vcpu-{index}").into());
        arguments.into()
    }
}

/// The balloon's property `guest-stats`.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct GuestReport {
    stats: GuestStats,
    last_update: i64,
}

#[derive(Deserialize)]
struct GuestStats {
    #[serde(rename = "stat-available-memory")]
    available: Option<Number>,
    #[serde(rename = "stat-free-memory")]
    free: Option<Number>,
}

impl GuestStats {
    fn available_memory(&self) -> Option<Mib> {
        // QEMU reports a value that the guest does not supply as -1, signed or not.
        let mut known = [&self.available, &self.free]
            .into_iter()
            .filter_map(|bytes| bytes.as_ref()?.as_u64())
            .filter(|bytes| *bytes != u64::MAX);
        known.next().map(Mib::floor_from_bytes)
    }
}

/// The result of `query-balloon`.
#[derive(Deserialize)]
struct BalloonInfo {
    /// Negative if the guest claims a balloon that is larger than its memory.
    #[serde(rename = "actual")]
    guest_bytes: i64,
}

/// An entry of `query-memdev`.
#[derive(Deserialize)]
struct MemoryBackend {
    id: Option<String>,
}

impl Qmp {
    async fn property<T: DeserializeOwned>(&mut self, path: &str, name: &str) -> Result<T, HypervisorError> {
        let command = json!({ "execute": "qom-get", "arguments": { "path": path, "property": name } });
        self.call("query the guest's memory", &command, None).await
    }

    async fn set_property(&mut self, path: &str, name: &str, value: Value) -> Result<(), HypervisorError> {
        // Setting a property may notify the guest or restart a timer, even if its value stays.
        if self.property::<Value>(path, name).await? == value {
            return Ok(());
        }
        let arguments = json!({ "path": path, "property": name, "value": value });
        self.execute("configure the guest's memory", "qom-set", arguments)
            .await
    }
}

#[async_trait]
impl ElasticGuest for Qmp {
    async fn plug_vcpus(&mut self, count: u32) -> Result<(), HypervisorError> {
        let mut slots: Vec<VcpuSlot> = self.query("list the vCPUs", "query-hotpluggable-cpus").await?;
        slots.sort_by_key(VcpuSlot::position);

        for (index, slot) in (0..count).zip(slots) {
            if slot.vcpu_path.is_none() {
                let arguments = slot.device_arguments(index);
                self.execute("add a vCPU", "device_add", arguments).await?;
            }
        }
        Ok(())
    }

    async fn plug_memory(&mut self, size: Mib) -> Result<Mib, HypervisorError> {
        self.set_property(MEMORY_DEVICE_PATH, "requested-size", size.bytes().into())
            .await?;

        let plugged_bytes = self.property(MEMORY_DEVICE_PATH, "size").await?;
        Ok(Mib::floor_from_bytes(plugged_bytes))
    }

    async fn set_balloon(&mut self, size: Mib) -> Result<(), HypervisorError> {
        // QEMU rejects 0.
        self.execute(
            "resize the balloon",
            "balloon",
            json!({ "value": size.max(Mib(1)).bytes() }),
        )
        .await
    }

    async fn balloon_status(&mut self, interval_s: u32) -> Result<BalloonStatus, HypervisorError> {
        self.set_property(BALLOON_PATH, "guest-stats-polling-interval", interval_s.into())
            .await?;

        let report: GuestReport = self.property(BALLOON_PATH, "guest-stats").await?;
        let balloon: BalloonInfo = self.query("query the balloon", "query-balloon").await?;
        Ok(BalloonStatus {
            size: Mib::floor_from_bytes(balloon.guest_bytes.try_into().unwrap_or(0)),
            available: report.stats.available_memory(),
            report_id: report.last_update,
        })
    }

    async fn set_page_sharing(&mut self, is_allowed: bool) -> Result<(), HypervisorError> {
        let backends: Vec<MemoryBackend> = self.query("list the guest's memory", "query-memdev").await?;
        for id in backends.into_iter().filter_map(|backend| backend.id) {
            self.set_property(&format!("/objects/{id}"), "merge", is_allowed.into())
                .await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistic_that_the_guest_lacks_is_unknown() {
        let available_memory = |available: Value, free: Value| {
            let stats = json!({ "stat-available-memory": available, "stat-free-memory": free });
            serde_json::from_value::<GuestStats>(stats)
                .unwrap()
                .available_memory()
        };

        assert_eq!(available_memory(json!(2 << 20), json!(1 << 20)), Some(Mib(2)));
        for unknown in [json!(-1), json!(u64::MAX)] {
            assert_eq!(available_memory(unknown.clone(), json!(1 << 20)), Some(Mib(1)));
            assert_eq!(available_memory(unknown.clone(), unknown), None);
        }
    }
}
