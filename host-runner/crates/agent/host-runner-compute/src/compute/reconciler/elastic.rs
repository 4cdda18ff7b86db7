//! Keeps the size of a running guest in step with its spec and with the memory that it is granted.

use std::time::{Duration, Instant};

use api::{ApiError, ErrorCode, HypervisorKind, Mib};
use tokio_util::task::AbortOnDropHandle;

use super::ReconcilerContext;
use crate::compute::lending::BalloonReading;
use crate::hypervisor::elastic::ElasticGuest;
use crate::hypervisor::{Guest, HypervisorError};
use crate::state::db::InstanceRecord;

/// Time for a guest to boot and to plug its memory.
const PLUG_GRACE_PERIOD: Duration = Duration::from_secs(180);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(120);

/// Debian leaves new memory and vCPUs offline, and Ubuntu new vCPUs. `auto-movable` keeps as much of the memory removable as
/// the kernel can afford. The rounds cover devices that the guest has yet to detect.
const ONLINE_SCRIPT: &str = r#"cd /sys/devices/system
echo auto-movable > /sys/module/memory_hotplug/parameters/online_policy
grep -qx offline memory/auto_online_blocks && echo online > memory/auto_online_blocks
for round in 1 2 3 4 5; do
  for device in $(grep -lx 0 cpu/cpu*/online memory/memory*/online); do echo 1 > "$device"; done
  sleep "$round"
done"#;

/// The size that one running guest has been given.
#[derive(Debug, Default)]
pub struct LiveSize {
    /// The vCPUs and memory for which the hypervisor and the cgroup are set up.
    applied: Option<(u32, Mib)>,
    plugged: Mib,
    plugging_since: Option<Instant>,
    /// The run of [`ONLINE_SCRIPT`] for the current size and boot.
    onlining: Option<AbortOnDropHandle<()>>,
    balloon_target: Option<Mib>,
    report: Option<Report>,
    shares_pages: Option<bool>,
}

/// A guest's latest statistics.
#[derive(Debug, Clone, Copy)]
struct Report {
    id: i64,
    at: Instant,
    size: Mib,
    used: Mib,
}

impl LiveSize {
    /// Applies the spec and the grant. Returns why the guest differs from the spec.
    pub async fn sync(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        guest: &mut dyn Guest,
    ) -> Result<(), ApiError> {
        let Some(elastic) = guest.elastic() else {
            return Ok(());
        };
        let resized = self.sync_hotplug(context, record, elastic).await;
        if let Err(error) = self.sync_balloon(context, record, elastic).await {
            // The lender notices the missing reports. Not every guest has a balloon.
            tracing::trace!(%error, "cannot use the guest's balloon");
        }
        let shared = self.sync_page_sharing(record, elastic).await;
        resized.and(shared).map_err(|error| error.to_api())?;
        if record.spec.hardware().hotplug.is_none() {
            return Ok(());
        }
        self.bring_online(context, record, guest).await;
        self.finish_unplugging(context, record).await?;
        self.check_plugged(record)
    }

    async fn sync_hotplug(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        guest: &mut dyn ElasticGuest,
    ) -> Result<(), HypervisorError> {
        let (spec, hardware) = (&record.spec, record.spec.hardware());
        let Some(range) = hardware.hotplug else {
            return Ok(());
        };
        if self.applied != Some((spec.vcpus, spec.memory_mib)) {
            context
                .limits
                .find(record.id, record.runtime.pid)
                .set_limits(context.running_limits(record, spec.memory_mib));
            guest.plug_vcpus(spec.vcpus).await?;
            (self.applied, self.onlining) = (Some((spec.vcpus, spec.memory_mib)), None);
        }
        if range.memory_max_mib > range.memory_min_mib {
            self.plugged = guest
                .plug_memory(hardware.hotplugged_memory(requested_memory(record)))
                .await?;
        }
        Ok(())
    }

    async fn bring_online(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        guest: &mut dyn Guest,
    ) {
        // The channel closes when the guest reboots. The init of a container needs no help.
        if record.spec.is_container() || !guest.has_guest_agent().await {
            self.onlining = None;
        } else if self.onlining.is_none()
            && let Some(agent) = context
                .hypervisors
                .get(HypervisorKind::Qemu)
                .guest_agent(record.id)
        {
            self.onlining = Some(AbortOnDropHandle::new(tokio::spawn(async move {
                if let Err(error) = agent.run_script(ONLINE_SCRIPT, SCRIPT_TIMEOUT).await {
                    tracing::debug!(%error, "leaving it to the guest to bring its vCPUs and memory online");
                }
            })));
        }
    }

    /// Moves a smaller memory size from the pending changes into the spec, once the guest has released the difference.
    async fn finish_unplugging(
        &self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
    ) -> Result<(), ApiError> {
        let requested = requested_memory(record);
        if requested == record.spec.memory_mib
            || self.plugged > record.spec.hardware().hotplugged_memory(requested)
        {
            return Ok(());
        }
        let shrink = |current: &mut InstanceRecord| {
            if requested_memory(current) == requested && current.active_migration().is_none() {
                current.spec.memory_mib = requested;
                current.generation = current.generation.saturating_add(1);
                let reached = current.spec.hardware_config();
                current
                    .intent
                    .pending_hardware
                    .take_if(|pending| **pending == reached);
            }
        };
        context
            .registry
            .update(record.id, shrink)
            .await
            .map_err(|error| error.to_api())
    }

    fn check_plugged(&mut self, record: &InstanceRecord) -> Result<(), ApiError> {
        let missing = record
            .spec
            .hardware()
            .hotplugged_memory(requested_memory(record))
            .saturating_sub(self.plugged);
        self.plugging_since = (missing > Mib::ZERO).then(|| self.plugging_since.unwrap_or_else(Instant::now));
        if self
            .plugging_since
            .is_none_or(|since| since.elapsed() < PLUG_GRACE_PERIOD)
        {
            return Ok(());
        }
        let message = format!(
            "the guest has not taken {missing} of its memory; install its virtio-mem driver and guest agent, or turn off hot-plug and restart it"
        );
        Err(ApiError::new(ErrorCode::WrongState, message))
    }

    async fn sync_balloon(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        guest: &mut dyn ElasticGuest,
    ) -> Result<(), HypervisorError> {
        let granted = context.lender.granted(record.id);
        let target = granted.map(|granted| granted.saturating_sub(self.plugged));
        if let Some(target) = target.filter(|_| target != self.balloon_target) {
            self.balloon_target = None;
            guest.set_balloon(target).await?;
            self.balloon_target = Some(target);
        }
        let status = guest
            .balloon_status(if granted.is_some() { 1 } else { 10 })
            .await?;
        let size = status.size.saturating_add(self.plugged);
        if let Some(available) = status.available
            && self.report.is_none_or(|last| last.id != status.report_id)
        {
            let used = size.saturating_sub(available);
            // The balloon may have moved since the guest measured, by at most as much as since the last report.
            let used = self.report.map_or(used, |last| {
                let if_unmoved = last.size.saturating_sub(available);
                last.used.clamp(used.min(if_unmoved), used.max(if_unmoved))
            });
            self.report = Some(Report {
                id: status.report_id,
                at: Instant::now(),
                size,
                used,
            });
        }
        let reading = BalloonReading {
            held: size.max(granted.unwrap_or(size)),
            used: self.report.map(|report| (report.used, report.at)),
        };
        context.lender.record_reading(record.id, reading);
        Ok(())
    }

    async fn sync_page_sharing(
        &mut self,
        record: &InstanceRecord,
        guest: &mut dyn ElasticGuest,
    ) -> Result<(), HypervisorError> {
        let is_allowed = record
            .spec
            .hardware()
            .share_pages
            .unwrap_or(record.spec.placement.group.is_none());
        // A guest that has opted out also gets back the pages that were merged earlier.
        if self.shares_pages != Some(is_allowed)
            && (self.shares_pages.is_some() || crate::host::is_sharing_pages())
        {
            guest.set_page_sharing(is_allowed).await?;
            self.shares_pages = Some(is_allowed);
        }
        Ok(())
    }
}

/// Returns the memory size to ask the guest for: a smaller one that is pending, or else that of the spec.
fn requested_memory(record: &InstanceRecord) -> Mib {
    let pending = record.intent.pending_hardware.as_deref();
    let pending = pending.filter(|pending| pending.hardware.hotplug == record.spec.hardware().hotplug);
    pending.map_or(record.spec.memory_mib, |pending| {
        pending.memory_mib.min(record.spec.memory_mib)
    })
}
