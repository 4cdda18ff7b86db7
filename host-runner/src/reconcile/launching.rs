//! The launch of an instance's guest: on which engine, with which ports, and what of that is written down before.

use api::{
    ApiError, DiskSpec, EngineChoice, EngineRequest, ErrorCode, FirstBootProgress, NetworkMode, NetworkSpec,
    Progress, PublishedPort,
};

use super::network_fallback::{self, NetworkFallback};
use super::snapshots::{self, on_disk};
use super::{World, ports};
use crate::apart::apart;
use crate::disks::Disk;
use crate::engines::cgroups::{Budget, GroupWatch, GuestGroup};
use crate::engines::{
    CardPort, Engine, EngineError, FailedEngine, Guest, GuestDisk, LaunchOrder, Membership, NetworkCard,
    describe,
};
use crate::first_boot::{self, FirstBootDisk, GuestAgent};
use crate::images::{BootFiles, KernelFiles};
use crate::ledger::{Launch, LedgerError, Record};
use crate::mac_address::MacAddress;
use crate::network::{MTU, PoolAddress, lan_card, lan_mtu, port_of};
use crate::own_kernel::{self, NoKernel};
use crate::registry::Records;

/// How often a launch is tried with other ports when the chosen ones were taken in between.
const PORT_TRIES: usize = 5;

/// One launch.
pub struct Launching<'a> {
    /// What it acts on.
    pub world: &'a World,
    /// What is asked for.
    pub record: &'a Record,
    /// The control group of the guest's processes.
    pub group: &'a mut GroupWatch,
}

/// Why a guest was not made.
enum NotMade {
    /// By its engine.
    Engine(EngineError),
    /// Before an engine was told.
    Before(ApiError),
}

impl From<LedgerError> for NotMade {
    fn from(error: LedgerError) -> Self {
        Self::Before(error.to_api())
    }
}

impl Launching<'_> {
    /// Makes the guest. Where the engine that was chosen does not start it, and the instance asks for none, the next one has its turn.
    ///
    /// `None` where the instance is no longer meant to run, and nothing was made.
    pub async fn run(mut self) -> Result<Option<Box<dyn Guest>>, ApiError> {
        let (world, record) = (self.world, self.record);
        let (files, id, disks) = (world.files.clone(), record.id, record.spec.disks.clone());
        on_disk(move || files.check_disks(id, &disks)).await?;
        let image = world.starts.ensure_bound(record).await;
        let boot = world.images.resolve(image.map_err(|error| error.to_api())?).await;
        let mut boot = boot.map_err(|error| error.to_api())?;
        if record.spec.engine_needed() == EngineRequest::Microvm && boot.may_have_own_kernel() {
            boot.kernel = Some(own_kernel(world, record).await?);
        }
        if record.is_expected() || record.intent.remember.is_some() {
            return self.go_on(boot).await;
        }
        let started_by = boot.started_by();
        let chosen = world.engines.choose(&record.spec, started_by);
        let (mut engine, mut choice) = chosen.map_err(|error| error.to_api())?;
        let mut failed = Vec::new();
        loop {
            let kind = choice.kind;
            let error = match self.on(engine, choice, boot.clone()).await {
                Ok(guest) => return Ok(guest),
                Err(NotMade::Before(error)) => return Err(error),
                Err(NotMade::Engine(error)) => error,
            };
            let told = error.to_api();
            let reason = told.message.clone();
            let another = (error.is_of_the_engine() && record.spec.engine.kind().is_none()).then(|| {
                failed.push(FailedEngine { kind, reason });
                world.engines.choose_after(&failed, &record.spec, started_by)
            });
            match another {
                Some(Ok(next)) => {
                    tracing::warn!(%error, engine = describe(next.1.kind).word, "the guest did not start; another engine is tried");
                    (engine, choice) = next;
                }
                Some(Err(_)) | None => return Err(with_earlier(&failed, kind, told)),
            }
        }
    }

    /// Makes what a guest goes on in that runs on another machine, or has left its memory here: as it was, or not at all.
    async fn go_on(mut self, boot: BootFiles) -> Result<Option<Box<dyn Guest>>, ApiError> {
        let (world, record) = (self.world, self.record);
        let choice = record.launch.as_ref().map(|launch| launch.engine.clone());
        let choice = choice.ok_or_else(|| ApiError::new(ErrorCode::Internal, "the guest has no engine"))?;
        let engine = world.engines.of(choice.kind);
        let made = self.on(engine, choice, boot).await.map_err(|error| match error {
            NotMade::Before(error) => error,
            NotMade::Engine(error) => error.to_api(),
        });
        let Some(snapshot) = record.intent.remember else {
            return made;
        };
        let memory = world.files.memory(record.id, snapshot);
        let remembered = match made {
            Ok(Some(mut guest)) => match guest.remember(&memory).await {
                Ok(()) => Ok(Some(guest)),
                Err(error) => {
                    if let Err(error) = guest.kill() {
                        tracing::warn!(%error, "an engine without a guest stays");
                    }
                    Err(error.to_api())
                }
            },
            made => made,
        };
        let Err(error) = remembered else {
            return remembered;
        };
        // The next start is one from the disks.
        let forget = |record: &mut Record| record.intent.remember = None;
        let forgotten = world.registry.change(record.id, forget).await;
        forgotten.map_err(|error| error.to_api())?;
        let remedy = "start it again: then it boots from its disks as they were at that moment";
        let message = format!(
            "it cannot go on with the memory of the snapshot: {}",
            error.message
        );
        Err(ApiError { message, ..error }.with("remedy", remedy))
    }

    /// Makes the guest on an engine.
    async fn on(
        &mut self,
        engine: &dyn Engine,
        mut choice: EngineChoice,
        boot: BootFiles,
    ) -> Result<Option<Box<dyn Guest>>, NotMade> {
        let (world, record) = (self.world, self.record);
        let overhead = (engine.description().memory_overhead)(choice.accelerated);
        let budget = Budget::new(record.spec.vcpus, record.spec.memory_mib, overhead);
        let (mut address, mut fallback) = match address(world, record).await {
            Ok(address) => (address, None),
            Err(fallback) => (None, Some(fallback)),
        };
        if address.is_none() && lan_card(record).is_some() {
            return Err(NotMade::Before(no_address(fallback)));
        }
        let mut order = LaunchOrder {
            id: record.id,
            name: record.spec.name.clone(),
            vcpus: record.spec.vcpus,
            memory: record.spec.memory_mib,
            boot,
            disks: disks(world, record).await.map_err(NotMade::Before)?,
            first_boot: first_boot(world, record).await.map_err(NotMade::Before)?,
            networks: networks(record, address),
            hardware: record
                .hardware
                .get(describe(choice.kind).word)
                .cloned()
                .unwrap_or_default(),
            ports: Vec::new(),
            group: GuestGroup::default(),
            goes_on: record.is_expected() || record.intent.remember.is_some(),
            memory_file: (record.intent.remember).map(|snapshot| world.files.memory(record.id, snapshot)),
            membership: membership(world, record),
        };
        let hardware = engine.hardware(&order).await.map_err(NotMade::Engine)?;
        order.hardware = hardware.record;
        if let Some(change) = hardware.change {
            if order.goes_on {
                return Err(NotMade::Before(ApiError::new(ErrorCode::NoEngine, change)));
            }
            tracing::warn!(change, "the virtual hardware is not as it was");
            choice.reason = format!("{}; {change}", choice.reason);
        }
        let mut refused = Vec::new();
        loop {
            order.group = self.group.renew(&world.limits, record.id, budget);
            // Forgotten first, written down second, made third: whatever the agent dies between, the next pass can tell.
            engine.prepare(record.id).map_err(NotMade::Engine)?;
            let settled = snapshots::settle(&world.files, record.id);
            settled.map_err(|error| NotMade::Engine(error.into()))?;
            let Some(ports) = write_down(world, record, &choice, &order, address, &refused).await? else {
                return Ok(None);
            };
            order.ports = ports;
            if address.is_some()
                && let Err(error) = world.network.plug(record.id, choice.kind).await
            {
                if lan_card(record).is_some() {
                    return Err(NotMade::Before(ApiError::new(
                        ErrorCode::NoNetwork,
                        error.to_string(),
                    )));
                }
                fallback = Some(NetworkFallback::of_setup(&error));
                address = None;
                order.networks = networks(record, None);
                let Some(ports) = write_down(world, record, &choice, &order, None, &refused).await? else {
                    return Ok(None);
                };
                order.ports = ports;
            }
            match engine.launch(&order).await {
                Ok(guest) => {
                    network_fallback::record(world, record.id, fallback.as_ref());
                    return Ok(Some(guest));
                }
                Err(EngineError::PortTaken { port })
                    if refused.len() < PORT_TRIES && ports::may_differ(record, port) =>
                {
                    tracing::info!(port, "a chosen port was taken in between; choosing again");
                    refused.push(port);
                }
                Err(error) => return Err(NotMade::Engine(error)),
            }
        }
    }
}

fn membership(world: &World, record: &Record) -> Membership {
    match (record.spec.placement.service, &record.launch) {
        (None, _) => Membership::None,
        (Some(_), Some(_)) => Membership::Member,
        (Some(_), None) => Membership::NewMember {
            boot_id: world.boot_id.clone(),
        },
    }
}

/// Why an instance with a card on the machine's own network does not start without an address of the pool's.
fn no_address(fallback: Option<NetworkFallback>) -> ApiError {
    let by_choice = || {
        NetworkFallback::new(
            "this host uses user-mode networking",
            "start its agent with `--network pool`, or use another host",
        )
    };
    fallback.unwrap_or_else(by_choice).to_lan_error()
}

/// The error of the last engine that was tried, behind why those before it did not start the guest either.
fn with_earlier(failed: &[FailedEngine], last: api::EngineKind, error: ApiError) -> ApiError {
    let earlier = failed.iter().filter(|failed| failed.kind != last);
    let mut reasons: Vec<&str> = earlier.map(|failed| failed.reason.as_str()).collect();
    reasons.push(&error.message);
    let message = reasons.join("; and ");
    ApiError { message, ..error }
}

/// Writes the launch down, and returns its ports, without those that the engine has `refused`; `None` where that power-on is no longer asked for. Who has stopped the instance meanwhile was told that it has
/// stopped, and others may have been promised what it held.
async fn write_down(
    world: &World,
    record: &Record,
    choice: &EngineChoice,
    order: &LaunchOrder,
    address: Option<PoolAddress>,
    refused: &[u16],
) -> Result<Option<Vec<PublishedPort>>, NotMade> {
    let run = record.intent.run;
    let had = record.launch.as_ref().and_then(|launch| launch.address);
    // One that comes while it runs has started long ago, and one that remembers has come as far as it had.
    let goes_on = record.launch.as_ref().filter(|_| order.goes_on);
    let mut launch = Launch {
        run,
        boot_id: world.boot_id.clone(),
        engine: choice.clone(),
        ports: Vec::new(),
        // It keeps one that it has no use for now.
        address: address.map(|address| address.ipv4).or(had),
        ipv6: address.and_then(|address| address.ipv6),
        has_port: address.is_some(),
        started_at: goes_on
            .filter(|_| record.is_expected())
            .and_then(|launch| launch.started_at),
        progress: goes_on.map_or(Progress::PoweredOn, |launch| launch.progress),
        boot_ms: goes_on.and_then(|launch| launch.boot_ms),
        guest_status: goes_on.and_then(|launch| launch.guest_status.clone()),
        first_boot: match goes_on {
            Some(launch) => launch.first_boot.clone(),
            None => first_boot_of(record, order),
        },
        power_cut_after_ms: None,
        ended: false,
    };
    let mut chosen = None;
    let write = |records: &Records| {
        let is_asked_for = |record: &&Record| {
            let intent = &record.intent;
            intent.wanted_running && intent.run == run && !intent.deleting
        };
        let Some(mut held) = records.get(&record.id).filter(is_asked_for).cloned() else {
            return Ok(None);
        };
        world.network.release(record.id, records);
        let known = ports::known(&held, &world.left_ports);
        let mut others = ports::of_others(&held, records, &world.boot_id);
        others.have.extend(refused);
        launch.ports = ports::choose(&mut held, &known, others).map_err(NotMade::Engine)?;
        chosen = Some(launch.ports.clone());
        for port in launch.ports.iter_mut().filter(|port| port.open) {
            let before = known.iter().find(|before| before.guest == port.guest);
            port.pool = before.and_then(|before| before.pool);
        }
        held.launch = Some(launch);
        if !order.hardware.is_null() {
            let engine = describe(choice.kind).word.to_owned();
            held.hardware.insert(engine, order.hardware.clone());
        }
        Ok::<_, NotMade>(Some(held))
    };
    world.registry.transact(record.id, write).await?;
    Ok(chosen)
}

/// What is known of its first boot: that it begins now, or how it has ended before. Who starts anew before it had ended may never say so.
fn first_boot_of(record: &Record, order: &LaunchOrder) -> Option<FirstBootProgress> {
    if order.first_boot.as_ref().is_some_and(|disk| disk.is_new) {
        return Some(FirstBootProgress::default());
    }
    let before = record
        .launch
        .as_ref()
        .and_then(|launch| launch.first_boot.clone());
    before.filter(|known| known.has_ended)
}

async fn first_boot(world: &World, record: &Record) -> Result<Option<FirstBootDisk>, ApiError> {
    let (dir, record) = (world.files.state_dir(record.id), record.clone());
    let guest_agent = match world.downloads.catalogue().system(&record.spec.image) {
        Some(_) => GuestAgent::Install,
        None => GuestAgent::Leave,
    };
    let made = tokio::task::spawn_blocking(move || first_boot::disk(&dir, &record, guest_agent)).await;
    made.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?
        .map_err(|error| error.to_api())
}

/// The kernel on the instance's own disk, as it is now: its system may have got another one since it last started.
async fn own_kernel(world: &World, record: &Record) -> Result<KernelFiles, ApiError> {
    let (files, id, disks) = (world.files.clone(), record.id, record.spec.disks.clone());
    let read = move || {
        let first = files.disks(id, disks.get(..1).unwrap_or_default())?;
        let chain = first.first().map_or(Ok(Vec::new()), Disk::chain)?;
        own_kernel::read(&chain, &files.state_dir(id))
    };
    let refused = |why: String| {
        let message = format!("the microVM monitor cannot start this system: {why}");
        ApiError::new(ErrorCode::NoEngine, message).with(
            "remedy",
            "let QEMU run it: with the engine auto, or under Change… in the window",
        )
    };
    match apart(read).await {
        Ok(Ok(kernel)) => Ok(kernel),
        Ok(Err(NoKernel::File(error))) => Err(error.to_api()),
        Ok(Err(error)) => Err(refused(error.to_string())),
        Err(_) => Err(refused("its disk is damaged".to_owned())),
    }
}

async fn disks(world: &World, record: &Record) -> Result<Vec<GuestDisk>, ApiError> {
    let (files, id, disks) = (world.files.clone(), record.id, record.spec.disks.clone());
    on_disk(move || {
        let own = files.disks(id, &disks)?;
        let disk = |(own, disk): (Disk, &DiskSpec)| {
            Ok(GuestDisk {
                chain: own.chain()?,
                limit: disk.limit,
            })
        };
        own.into_iter().zip(&disks).map(disk).collect()
    })
    .await
}

/// Its address in the pool network; `None` where the host uses user-mode networking by choice.
async fn address(world: &World, record: &Record) -> Result<Option<PoolAddress>, NetworkFallback> {
    let facts = &world.starts.facts;
    let now = facts.now();
    if now.network != NetworkMode::Pool {
        return NetworkFallback::of_host(world).map_or(Ok(None), Err);
    }
    let pool = facts.pool().map_err(|error| NetworkFallback::of_setup(&error))?;
    let address = world.network.address(record, &pool, now.id).await;
    address
        .map(Some)
        .map_err(|error| NetworkFallback::new(error.to_string(), error.remedy()))
}

fn networks(record: &Record, address: Option<PoolAddress>) -> Vec<NetworkCard> {
    let card = |(mac, network): (&MacAddress, &NetworkSpec)| NetworkCard {
        mac: *mac,
        limit: network.limit,
        port: match network.lan {
            None => address.map(|address| CardPort {
                name: port_of(address.ipv4),
                mtu: MTU,
            }),
            Some(_) => lan_card(record).map(|card| CardPort {
                name: card.port(),
                // Its interface is yet to be made, and has that of the machine's own.
                mtu: lan_mtu(),
            }),
        },
    };
    record.macs.iter().zip(&record.spec.networks).map(card).collect()
}
