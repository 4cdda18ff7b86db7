//! QEMU's memory devices and vCPU hot-plug.
//!
//! The command line depends only on the spec, not on how the guest reached its size, so the destination of a migration
//! builds matching hardware. That is why memory is one virtio-mem device rather than a list of DIMMs.

use api::Mib;
use async_trait::async_trait;
use serde_json::{Value, json};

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

/// Converts a number of bytes. QEMU reports an unknown one as -1, signed or not.
fn to_mib(bytes: &Value) -> Option<Mib> {
    bytes
        .as_u64()
        .filter(|bytes| *bytes != u64::MAX)
        .map(Mib::floor_from_bytes)
}

impl Qmp {
    async fn property(&mut self, path: &str, name: &str) -> Result<Value, HypervisorError> {
        let command = json!({ "execute": "qom-get", "arguments": { "path": path, "property": name } });
        self.call("query the guest's memory", &command, None).await
    }

    async fn set_property(&mut self, path: &str, name: &str, value: Value) -> Result<(), HypervisorError> {
        // Setting a property may notify the guest or restart a timer, even if its value stays.
        if self.property(path, name).await? == value {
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
        let mut slots: Vec<Value> = self.query("list the vCPUs", "query-hotpluggable-cpus").await?;
        // The order in which `-smp` fills them.
        slots
            .sort_by_key(|slot| ["socket-id", "core-id", "thread-id"].map(|key| slot["props"][key].as_u64()));
        for (index, slot) in (0..count)
            .zip(slots)
            .filter(|(_, slot)| slot["qom-path"].is_null())
        {
            let mut device = slot["props"].as_object().cloned().unwrap_or_default();
            device.insert("driver".to_owned(), slot["type"].clone());
            device.insert("id".to_owned(), format!("vcpu-{index}").into());
            self.execute("add a vCPU", "device_add", device.into()).await?;
        }
        Ok(())
    }

    async fn plug_memory(&mut self, size: Mib) -> Result<Mib, HypervisorError> {
        self.set_property(MEMORY_DEVICE_PATH, "requested-size", size.bytes().into())
            .await?;
        Ok(to_mib(&self.property(MEMORY_DEVICE_PATH, "size").await?).unwrap_or(Mib::ZERO))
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
        let report = self.property(BALLOON_PATH, "guest-stats").await?;
        let balloon: Value = self.query("query the balloon", "query-balloon").await?;
        Ok(BalloonStatus {
            size: to_mib(&balloon["actual"]).unwrap_or(Mib::ZERO),
            available: ["stat-available-memory", "stat-free-memory"]
                .into_iter()
                .find_map(|name| to_mib(&report["stats"][name])),
            report_id: report["last-update"].as_i64().unwrap_or(0),
        })
    }

    async fn set_page_sharing(&mut self, is_allowed: bool) -> Result<(), HypervisorError> {
        let backends: Vec<Value> = self.query("list the guest's memory", "query-memdev").await?;
        for id in backends.iter().filter_map(|backend| backend["id"].as_str()) {
            self.set_property(&format!("/objects/{id}"), "merge", is_allowed.into())
                .await?;
        }
        Ok(())
    }
}
