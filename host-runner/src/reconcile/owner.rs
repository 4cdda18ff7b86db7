//! The task that owns one instance: it sees, asks [`decide`](super::decide()), and does the one step that it is told.

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, EngineKind, ErrorCode, Failure, Progress, RunState, StopInstance, StopMode};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::apart::put_apart;
use super::creation::Creation;
use super::failure::{Cause, failure, with_remedy};
use super::launching::Launching;
use super::network_fallback;
use super::port_forwards::PortForwarder;
use super::resets::ResetStreak;
use super::snapshots::{self, DiskStep, Tidying, Undone};
use super::{Consoles, Decision, GuestSeen, LastLaunch, Seen, Step, StopSoFar, World, decide, knocking};
use crate::console::replay::Replay;
use crate::console::{ConsoleHub, Sighting};
use crate::description::Description;
use crate::engines::cgroups::GroupWatch;
use crate::engines::{Engine, EngineError, Guest, GuestEnd, GuestStatus};
use crate::ledger::{self, Abilities, Record};

/// How long to wait when the guest's life cannot be told: a dying process may hold its lock a moment longer.
const UNCERTAIN: Duration = Duration::from_millis(500);
/// How long to wait after a step that could not be done.
const RETRY: Duration = Duration::from_secs(2);

/// How long the last lines of a guest that is gone may take.
const LAST_LINES: Duration = Duration::from_millis(500);
/// How long a failure is held back: the agent may be about to learn that all of the machine is ending.
const HELD_BACK: Duration = Duration::from_secs(1);

/// Whether the instance still needs its task.
enum Pass {
    LookAgain(Duration),
    Gone,
}

/// One instance's task.
#[derive(Debug)]
pub struct Owner {
    id: Uuid,
    world: Arc<World>,
    wake_up: Arc<Notify>,
    consoles: Arc<Consoles>,
    /// Ends the task between two passes.
    cancel: CancellationToken,
    guest: Option<Box<dyn Guest>>,
    hub: Option<Arc<ConsoleHub>>,
    /// What the console shows; what was shown before does not ring again.
    sightings: Option<watch::Receiver<Sighting>>,
    stop: StopSoFar,
    resets: ResetStreak,
    group: GroupWatch,
    port_forwarder: PortForwarder,
    /// Why the instance may not start yet.
    waits_for: Option<ApiError>,
    /// Whether this task has had a guest: it has seen how that went.
    has_watched: bool,
    /// When this task set the guest's vCPUs running; absent for a guest that an earlier agent powered on.
    powered_on: Option<Instant>,
    /// What is written down beside the instance's disk.
    described: Option<Description>,
    /// How the last guest ended, until somebody asks.
    guest_ending: Option<String>,
    /// Whether disks can grow under the present guest, as far as is known.
    may_fit: bool,
    /// Whether files of the disk may be joined that were needed apart before.
    may_tidy: bool,
    tidying: Option<Tidying>,
    /// The zero of this task's clock.
    born: Instant,
}

/// What came of the work on an instance's disks.
enum Worked {
    /// There was none, or it has time.
    Nothing,
    /// There may be more.
    Done,
    /// It comes before the guest's next start, and something stands in its way.
    Waits(ApiError),
}

impl Owner {
    /// A task that has seen nothing yet.
    pub fn new(
        id: Uuid,
        world: Arc<World>,
        wake_up: Arc<Notify>,
        consoles: Arc<Consoles>,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            id,
            world,
            wake_up,
            consoles,
            cancel,
            guest: None,
            hub: None,
            sightings: None,
            stop: StopSoFar::default(),
            resets: ResetStreak::default(),
            group: GroupWatch::default(),
            port_forwarder: PortForwarder::default(),
            waits_for: None,
            has_watched: false,
            powered_on: None,
            described: None,
            guest_ending: None,
            may_fit: true,
            may_tidy: true,
            tidying: None,
            born: Instant::now(),
        }
    }

    /// Runs until the instance is removed, or until it is cancelled: then it ends between two passes and leaves the guest alone.
    #[tracing::instrument(name = "instance", skip_all, fields(id = %self.id))]
    pub async fn run(mut self) {
        while !self.cancel.is_cancelled() {
            let Pass::LookAgain(after) = self.pass().await else {
                return;
            };
            if after.is_zero() {
                // Other tasks get their turn between two steps.
                tokio::task::yield_now().await;
                continue;
            }
            tokio::select! {
                () = self.cancel.cancelled() => {}
                () = self.wake_up.notified() => {}
                () = changed(self.guest.as_mut()) => {}
                () = progressed(self.sightings.as_mut()) => {}
                () = tokio::time::sleep(after) => {}
            }
        }
    }

    async fn pass(&mut self) -> Pass {
        let Some(record) = self.world.registry.get(self.id).await else {
            return Pass::Gone;
        };
        self.describe(&record).await;
        let (seen, record) = match self.look(record).await {
            Ok(seen) => seen,
            Err(error) => {
                // Nothing certain is known of the guest, so nothing is done to it: least of all is it started twice.
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "cannot tell whether the guest lives"
                );
                return Pass::LookAgain(UNCERTAIN);
            }
        };
        if record.intent.superseded.is_some() && seen.guest == GuestSeen::Absent && !record.intent.deleting {
            return self.leave(&record).await;
        }
        let obstacle = match self.work_on_disks(&record, &seen).await {
            Worked::Done => return Pass::LookAgain(Duration::ZERO),
            Worked::Waits(error) => Some(error),
            Worked::Nothing => None,
        };
        if seen.guest == GuestSeen::Alive(GuestStatus::Running)
            && let Some(guest) = &mut self.guest
            && self
                .port_forwarder
                .step(&self.world, &record, guest.as_mut())
                .await
        {
            return Pass::LookAgain(Duration::ZERO);
        }
        let mut decision = decide(&record.intent, &seen, self.born.elapsed());
        self.waits_for = None;
        if decision.step != Step::Launch {
            self.world.turns.leave(self.id);
        } else if obstacle.is_some() {
            self.waits_for = obstacle;
            decision = Decision::wait();
        } else if let Some(obstacle) = self.world.permits.obstacle(&record) {
            self.waits_for = Some(obstacle);
            decision = Decision::wait();
        } else if record.needs_ownership_check(&self.world.boot_id) {
            let blocker = record.live.start_blocker.as_deref().cloned();
            self.waits_for = Some(blocker.unwrap_or_else(ownership_unchecked));
            decision = Decision::wait();
        } else if let Some(wait) = self.world.turns.wait(self.id) {
            decision = Decision {
                look_again: wait,
                ..Decision::wait()
            };
        } else if let Err(error) = self.world.starts.admit(&record).await {
            self.waits_for = Some(error.to_api());
            decision = Decision::wait();
        }
        self.show(&record, &seen, decision).await;
        if decision.step == Step::Rest {
            // A process of a guest that has ended may be there a moment longer: its network is the last to know.
            self.tidy(&record, &seen);
            let is_left = seen.guest == GuestSeen::Absent && !self.group.remove(&self.world.limits, self.id);
            return Pass::LookAgain(if is_left { UNCERTAIN } else { decision.look_again });
        }
        tracing::debug!(step = ?decision.step, state = ?decision.state, "acting");
        if let Some(deadline_ms) = cuts_power(&record, &seen, decision.step) {
            tracing::warn!(
                deadline_ms,
                "the guest has not shut down in time, and its power is cut"
            );
            self.world
                .registry
                .note(self.id, |record| {
                    if let Some(launch) = &mut record.launch {
                        launch.power_cut_after_ms = Some(deadline_ms);
                    }
                })
                .await;
        }
        if matches!(decision.step, Step::Launch | Step::Remove) {
            self.stop_tidying().await;
        }
        match self.act(decision.step, &record).await {
            Ok(pass) => pass,
            Err(error) => {
                tracing::warn!(step = ?decision.step, code = ?error.code, %error, "a step failed");
                Pass::LookAgain(RETRY)
            }
        }
    }

    /// Does the next thing to the instance's disks, where there is one.
    async fn work_on_disks(&mut self, record: &Record, seen: &Seen) -> Worked {
        let Some(step) = snapshots::next(record, seen.guest, self.may_fit).filter(|_| seen.files_ready)
        else {
            return Worked::Nothing;
        };
        self.stop_tidying().await;
        let world = Arc::clone(&self.world);
        match snapshots::act(&world, record, step, self.guest.as_mut()).await {
            Ok(()) => {
                self.may_tidy = true;
                Worked::Done
            }
            Err(Undone { error, is_half_done }) => {
                tracing::warn!(?step, %error, is_half_done, "the instance's disks are not as they were asked for");
                let is_at_rest = seen.guest == GuestSeen::Absent;
                // A storage comes back.
                let waits = is_half_done || error.code == ErrorCode::StorageLost;
                match step {
                    DiskStep::Revert(_) if waits => return Worked::Waits(error),
                    DiskStep::Fit if waits && is_at_rest && record.intent.wanted_running => {
                        return Worked::Waits(error);
                    }
                    DiskStep::Revert(_) => {
                        // Its guest does not start on what it was to leave behind.
                        let stays = |record: &mut Record| record.intent.revert_to = None;
                        world.registry.note(self.id, stays).await;
                    }
                    DiskStep::Fit if is_at_rest && record.intent.wanted_running => {}
                    // They grow when the guest is next off.
                    DiskStep::Fit => {
                        self.may_fit = is_at_rest;
                        return Worked::Nothing;
                    }
                    DiskStep::Take(_) | DiskStep::GiveUp(_) => return Worked::Nothing,
                }
                self.fail(record, &error).await;
                Worked::Done
            }
        }
    }

    /// Has files of the disk joined that nobody needs apart any more, beside whatever else happens.
    fn tidy(&mut self, record: &Record, seen: &Seen) {
        let is_busy = self.tidying.as_ref().is_some_and(|tidying| !tidying.is_over());
        if is_busy || !seen.files_ready || !std::mem::take(&mut self.may_tidy) {
            return;
        }
        if record.spec.disks.is_empty() || record.is_expected() {
            return;
        }
        let at_rest = seen.guest == GuestSeen::Absent && !record.intent.wanted_running;
        let Ok(disks) = self.world.files.disks(self.id, &record.spec.disks) else {
            return;
        };
        self.tidying = Tidying::start(&self.world.files, disks, record, at_rest);
    }

    async fn stop_tidying(&mut self) {
        if let Some(tidying) = self.tidying.take() {
            tidying.stop().await;
            // What was broken off is taken up again.
            self.may_tidy = true;
        }
    }

    /// Writes down beside the disk what the ledger holds, where that has changed. One that cannot be written is written with the next change.
    async fn describe(&mut self, record: &Record) {
        let description = Description::of(record);
        if record.intent.deleting || self.described.as_ref() == Some(&description) {
            return;
        }
        if !self.world.files.are_ready(self.id) {
            return;
        }
        let (dir, described) = (self.world.files.state_dir(self.id), description.clone());
        let written = tokio::task::spawn_blocking(move || described.write(&dir)).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "what the instance is cannot be written beside its disk"
            );
        }
        self.described = Some(description);
    }

    /// Reads reality. What is gone is noted as gone, so that its promises end.
    async fn look(&mut self, record: Record) -> Result<(Seen, Record), EngineError> {
        let status = match &mut self.guest {
            Some(guest) => guest.status().await,
            None => match self.engine(&record).find(self.id).await? {
                Some(guest) => self.guest.insert(guest).status().await,
                None => None,
            },
        };
        let mut record = record;
        if let Some(status) = status {
            self.has_watched = true;
            if let Some(guest) = &self.guest {
                self.group.seen_alive(&self.world.limits, self.id, guest.pid());
            }
            self.listen(status, &record).await;
        } else {
            let ran = self.powered_on.map(|at| at.elapsed());
            let ended = self.forget_guest().await;
            if ended && self.engine(&record).end_of(self.id) == GuestEnd::Reset {
                self.resets.add(record.intent.run, ran, self.born.elapsed());
            }
            if ended || record.may_be_alive() {
                self.world.registry.note(self.id, note_end).await;
                note_end(&mut record);
            }
        }
        let launch = record.launch.as_ref().map(|launch| LastLaunch {
            run: launch.run,
            same_boot: launch.boot_id == self.world.boot_id,
            spawned: self.engine(&record).was_spawned(self.id),
            end: match status {
                Some(_) => GuestEnd::Unknown,
                None => self.engine(&record).end_of(self.id),
            },
            unwatched: (!self.has_watched && self.world.follows_one_that_was_told_to_end)
                || self.world.permits.has_ended(self.id),
        });
        let seen = Seen {
            files_ready: self.world.files.are_ready(self.id),
            guest: status.map_or(GuestSeen::Absent, GuestSeen::Alive),
            launch,
            failed: record.status.state == RunState::Failed,
            stop: self.stop,
            resets: self.resets,
        };
        Ok((seen, record))
    }

    /// The engine of the last launch: a guest stays on it for as long as it lives, whatever would be chosen by now.
    fn engine(&self, record: &Record) -> &dyn Engine {
        let kind = record
            .launch
            .as_ref()
            .map_or(EngineKind::Qemu, |launch| launch.engine.kind);
        self.world.engines.of(kind)
    }

    /// Drops what belonged to a guest that is gone; the words of how it ended are kept by whoever asks next.
    async fn forget_guest(&mut self) -> bool {
        self.consoles.remove(self.id);
        if let Some(hub) = self.hub.take() {
            // A guest's last lines say why it is gone. They are all there once its process is.
            let _in_time = tokio::time::timeout(LAST_LINES, hub.ended()).await;
        }
        self.sightings = None;
        self.stop = StopSoFar::default();
        self.powered_on = None;
        self.port_forwarder = PortForwarder::default();
        match self.guest.take() {
            None => false,
            Some(mut guest) => {
                (self.may_tidy, self.may_fit) = (true, true);
                let ending = guest.ending();
                tracing::info!(pid = guest.pid(), ending, "the guest is gone");
                self.guest_ending = Some(ending);
                true
            }
        }
    }

    /// Listens to the guest's console, where nobody does yet.
    async fn listen(&mut self, status: GuestStatus, record: &Record) {
        if self.hub.as_ref().is_some_and(|hub| !hub.has_ended()) {
            return;
        }
        let Some(guest) = &self.guest else { return };
        let folder = self.world.files.runtime_dir(self.id);
        // Whoever watches a guest that resets itself has seen what led to it, and sees it still. One that goes on with its memory asks nobody to log in anew.
        let goes_on = status == GuestStatus::Held
            && (self.resets.goes_on(record.intent.run) || record.intent.remember.is_some());
        let replay = if !goes_on && (status == GuestStatus::Held || guest.console_replays()) {
            Replay::start(&folder)
        } else {
            Replay::resume(&folder)
        };
        let stream = guest.console().await;
        match (stream, replay) {
            (Ok(stream), Ok(replay)) => {
                let progress = record
                    .launch
                    .as_ref()
                    .map_or(Progress::PoweredOn, |launch| launch.progress);
                let hub = Arc::new(ConsoleHub::start(stream, replay, progress));
                self.sightings = Some(hub.sightings());
                self.consoles.put(self.id, Arc::clone(&hub));
                self.hub = Some(hub);
            }
            (Err(error), _) => tracing::warn!(%error, "the guest's console cannot be reached"),
            (_, Err(error)) => tracing::warn!(%error, "the console's past cannot be opened"),
        }
    }

    /// Notes what people are shown.
    async fn show(&mut self, record: &Record, seen: &Seen, decision: Decision) {
        let alive = matches!(seen.guest, GuestSeen::Alive(_));
        let pid = self.guest.as_ref().map(|guest| guest.pid());
        let abilities = self.guest.as_ref().map(|guest| Abilities {
            has_screen: guest.has_screen(),
            takes_disks: guest.takes_disks(),
        });
        let sighting = self
            .sightings
            .as_mut()
            .map(|sightings| *sightings.borrow_and_update());
        let report = self
            .guest
            .as_ref()
            .map(|guest| guest.report())
            .unwrap_or_default();
        let sighting = Sighting::or_ready(sighting, report.ready_at);
        let boot_ms = sighting.and_then(|sighting| self.boot_ms(sighting));
        let serves = match &record.launch {
            Some(launch) if seen.guest == GuestSeen::Alive(GuestStatus::Running) => {
                knocking::answers(launch, ledger::now()).await
            }
            _ => false,
        };
        let first_boot = self.hub.as_ref().and_then(|hub| hub.first_boot());
        let trouble = self.trouble(decision.state, record);
        let shown = |now: &mut Record| {
            // Where something else is meant by now, the next pass has the say.
            if now.intent == record.intent {
                now.status.state = decision.state;
                if decision.state != RunState::Failed {
                    now.status.failure.clone_from(&trouble);
                }
            }
            let record = now;
            record.live.pid = pid;
            record.live.abilities = abilities.unwrap_or_default();
            record.live.waits &= !alive;
            record.live.out_of_reach = seen.guest == GuestSeen::Alive(GuestStatus::OutOfReach);
            if !alive {
                record.live.usage = None;
            }
            if let (Some(launch), Some(sighting)) = (&mut record.launch, sighting) {
                launch.progress = launch.progress.max(sighting.progress);
                launch.boot_ms = launch.boot_ms.or(boot_ms);
            }
            if let Some(launch) = record.launch.as_mut().filter(|_| serves) {
                launch.progress = Progress::Ready;
            }
            if let Some(launch) = &mut record.launch
                && launch.first_boot.is_some()
                && first_boot.is_some()
            {
                launch.first_boot.clone_from(&first_boot);
            }
            if let (Some(launch), Some(status)) = (&mut record.launch, &report.status) {
                launch.guest_status = Some(status.clone()).filter(|status| !status.is_empty());
            }
        };
        // A failure is noted by its own step, with its reason.
        if decision.step == Step::NoteFailure {
            return;
        }
        let mut after = record.clone();
        shown(&mut after);
        if after != *record {
            self.world.registry.note(self.id, &shown).await;
        }
    }

    /// What the instance waits for, or what its live guest lacks; what was shown before keeps its time.
    fn trouble(&self, state: RunState, record: &Record) -> Option<Failure> {
        let shown = record.status.failure.as_ref();
        let (code, message) = if let Some(error) = &self.waits_for {
            let message = format!("{}; it starts as soon as that has changed", with_remedy(error));
            (error.code, message)
        } else {
            let error = self.lack(state).map(|error| error.to_api());
            let error = error.or_else(|| self.network_warning(state, record))?;
            (error.code, error.message)
        };
        Some(Failure {
            code,
            message,
            log: String::new(),
            at: shown
                .filter(|shown| shown.code == code)
                .map_or_else(ledger::now, |shown| shown.at),
        })
    }

    fn network_warning(&self, state: RunState, record: &Record) -> Option<ApiError> {
        if !matches!(state, RunState::Running | RunState::Paused) {
            return None;
        }
        let port_problem = self.port_forwarder.problem().cloned();
        port_problem.or_else(|| network_fallback::warning(&self.world, record))
    }

    fn lack(&self, state: RunState) -> Option<EngineError> {
        let has_panicked = self.hub.as_ref().is_some_and(|hub| hub.has_panicked());
        let error = (self.guest.as_ref()?.trouble()).or(has_panicked.then_some(EngineError::Panicked))?;
        let counts = match state {
            RunState::Running | RunState::Paused => true,
            // One that is asked to stop lacks nothing any more, unless it cannot be asked.
            RunState::Stopping => matches!(error, EngineError::OutOfReach),
            _ => false,
        };
        counts.then_some(error)
    }

    fn boot_ms(&self, sighting: Sighting) -> Option<u32> {
        let powered_on = self.powered_on.filter(|_| sighting.progress == Progress::Ready)?;
        u32::try_from(sighting.at.saturating_duration_since(powered_on).as_millis()).ok()
    }

    async fn act(&mut self, step: Step, record: &Record) -> Result<Pass, ApiError> {
        let now = self.born.elapsed();
        match step {
            Step::Rest => {}
            Step::MakeFiles => self.make_files(record).await,
            Step::Launch => self.launch(record).await?,
            Step::PowerOn => self.power_on(record).await?,
            Step::GoOn => self.go_on(record).await?,
            Step::PressPower | Step::Quit | Step::Kill => {
                if let Some(guest) = &mut self.guest {
                    let taken = self.stop.take(step, guest.as_mut(), now).await;
                    taken.map_err(|error| error.to_api())?;
                }
            }
            Step::NotePowerOff => self.note_power_off(record).await?,
            Step::NoteFailure => {
                let error = self.unexpected_end(record);
                self.fail(record, &error).await;
            }
            Step::Remove => return self.remove(record).await,
        }
        Ok(Pass::LookAgain(Duration::ZERO))
    }

    async fn make_files(&self, record: &Record) {
        let creation = Creation {
            world: &self.world,
            record,
            wake_up: &self.wake_up,
            cancel: &self.cancel,
        };
        if let Err(error) = creation.run().await {
            self.fail(record, &error).await;
        }
    }

    async fn launch(&mut self, record: &Record) -> Result<(), ApiError> {
        let world = Arc::clone(&self.world);
        let launches = world.launches.acquire();
        // The semaphore is never closed.
        let Some(Ok(_turn)) = self.cancel.run_until_cancelled(launches).await else {
            return Ok(());
        };
        self.has_watched = true;
        let launching = Launching {
            world: &world,
            record,
            group: &mut self.group,
        };
        match launching.run().await {
            Ok(Some(guest)) => {
                self.world.turns.started(self.id);
                self.guest = Some(guest);
                self.stop = StopSoFar::default();
                Ok(())
            }
            Ok(None) => {
                tracing::info!("the launch was called off");
                Ok(())
            }
            Err(error) => {
                self.fail(record, &error).await;
                Ok(())
            }
        }
    }

    /// Sees to it that a guest ends in time that the pool may start elsewhere.
    async fn guard(&self, record: &Record) -> Result<(), ApiError> {
        let Some(guest) = self.guest.as_ref().filter(|_| record.intent.guarded) else {
            return Ok(());
        };
        let permits = &self.world.permits;
        if let Some(obstacle) = permits.obstacle(record) {
            return Err(obstacle);
        }
        let watched = permits.watch(self.id, guest.pid()).await;
        watched.map_err(|error| error.to_api())
    }

    async fn power_on(&mut self, record: &Record) -> Result<(), ApiError> {
        self.guard(record).await?;
        let Some(guest) = &mut self.guest else {
            return Ok(());
        };
        // Noted first: an agent that dies in between leaves a time that is a moment early, instead of none at all.
        let started_at = ledger::now();
        self.world
            .registry
            .note(self.id, |record| {
                if let Some(launch) = &mut record.launch {
                    launch.started_at = Some(started_at);
                }
            })
            .await;
        let at = Instant::now();
        guest.power_on().await.map_err(|error| error.to_api())?;
        self.powered_on = Some(at);
        Ok(())
    }

    /// Has a guest go on that stood still on its way.
    async fn go_on(&mut self, record: &Record) -> Result<(), ApiError> {
        self.guard(record).await?;
        let has_come = record.intent.arrival.is_some();
        if has_come && let Err(error) = self.world.network.connect(self.id).await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "the instance is not reached yet"
            );
        }
        if record.intent.asleep.is_some() {
            // First: from here on what it had in mind then is old.
            let wake = |record: &mut Record| record.intent.asleep = None;
            let woken = self.world.registry.change(self.id, wake).await;
            woken.map_err(|error| error.to_api())?;
        }
        if let Some(guest) = &mut self.guest {
            guest.go_on().await.map_err(|error| error.to_api())?;
        }
        tracing::info!(has_come, "the guest goes on here");
        if has_come || record.intent.remember.is_some() {
            let settle = |record: &mut Record| {
                (record.intent.arrival, record.intent.remember) = (None, None);
                if let Some(launch) = &mut record.launch {
                    launch.started_at.get_or_insert_with(ledger::now);
                }
            };
            let settled = self.world.registry.change(self.id, settle).await;
            settled.map_err(|error| error.to_api())?;
            self.world.network.look_soon();
        }
        if let Some(memory) = record.intent.remember.filter(|_| has_come) {
            // It came with the disks, and no snapshot has it.
            let (files, id) = (self.world.files.clone(), self.id);
            let removed = snapshots::on_disk(move || files.remove_memory(id, memory)).await;
            removed.unwrap_or_else(|error| tracing::warn!(%error, "its memory stays on the disk"));
        }
        Ok(())
    }

    async fn note_power_off(&self, record: &Record) -> Result<(), ApiError> {
        let run = record.intent.run;
        tracing::info!("the guest powered itself off");
        self.world
            .registry
            .change(self.id, |record| {
                // A start that was asked for in the meantime stands.
                if record.intent.run == run {
                    record.intent.wanted_running = false;
                    record.intent.stop = StopInstance::graceful();
                }
            })
            .await
            .map_err(|error| error.to_api())
    }

    fn unexpected_end(&mut self, record: &Record) -> ApiError {
        let ending = self.guest_ending.take();
        let engine = self.engine(record);
        let (kind, log) = (engine.description().kind, engine.last_words(self.id));
        let cause = if engine.end_of(self.id) == GuestEnd::Reset {
            Cause::Resets
        } else if self.group.ran_out_of_memory(&self.world.limits, self.id) {
            Cause::OutOfMemory
        } else {
            Cause::Ended(ending.unwrap_or_else(|| "cause unknown".to_owned()))
        };
        failure(kind, &cause, log)
    }

    /// Gives up on the present power-on: the reason is kept, and nothing is tried again before somebody asks.
    ///
    /// A logout and a shutdown of the machine end the engine and the agent with the same breath, and the engine may be the first. So the
    /// failure is held back a moment: where the agent is told to end meanwhile nothing is noted, and what was meant to run is
    /// started after the reboot.
    async fn fail(&self, record: &Record, error: &ApiError) {
        if self
            .cancel
            .run_until_cancelled(tokio::time::sleep(HELD_BACK))
            .await
            .is_none()
        {
            tracing::info!(%error, "the guest went as the agent was told to end; that is no failure");
            return;
        }
        tracing::warn!(code = ?error.code, %error, "the instance failed");
        let log = match error.details.get("log") {
            Some(api::DetailValue::Text(log)) => log.clone(),
            _ => String::new(),
        };
        let failure = Failure {
            code: error.code,
            message: with_remedy(error),
            log,
            at: ledger::now(),
        };
        let run = record.intent.run;
        self.world
            .registry
            .note(self.id, |record| {
                // A start that was asked for in the meantime is another try, and not yet a failed one; a delete has the last word.
                if record.intent.run == run && !record.intent.deleting {
                    record.intent.wanted_running = false;
                    record.status.state = RunState::Failed;
                    record.status.failure = Some(failure);
                }
                note_end(record);
            })
            .await;
    }

    /// Another machine has the instance, and its guest here is gone.
    async fn leave(&mut self, record: &Record) -> Pass {
        self.stop_tidying().await;
        if !self.group.remove(&self.world.limits, self.id) {
            return Pass::LookAgain(UNCERTAIN);
        }
        match put_apart(&self.world, record).await {
            Ok(()) => Pass::Gone,
            Err(error) => {
                tracing::error!(%error, "what is left of the instance is in its way");
                Pass::LookAgain(RETRY)
            }
        }
    }

    async fn remove(&mut self, record: &Record) -> Result<Pass, ApiError> {
        if let Some(launch) = &record.launch {
            self.world.left_ports.leave(&record.spec, &launch.ports);
        }
        let (deleted, description) = (Arc::clone(&self.world.deleted), Description::of_deleted(record));
        let (files, id) = (self.world.files.clone(), self.id);
        let has_moved = record.moves_to().is_some_and(|moving| moving.is_taken);
        // Most members of services have nothing of their own.
        let placement = &record.spec.placement;
        let is_kept = !has_moved && (placement.service.is_none() || placement.keeps_data);
        let copy = record.is_expected().then(|| files.copy_dir(id));
        // A large disk takes its time to be given back, where it is not kept.
        let gone = move || {
            if let Some(copy) = copy {
                // It has not come, and its disks are the copy again that they were.
                files.give_back(id, &copy)
            } else if is_kept {
                deleted.keep(&description)
            } else {
                files.remove(id)
            }
        };
        tokio::task::spawn_blocking(gone)
            .await
            .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?
            .map_err(|error| error.to_api())?;
        if !self.group.remove(&self.world.limits, self.id) {
            return Ok(Pass::LookAgain(UNCERTAIN));
        }
        self.world
            .registry
            .remove(self.id)
            .await
            .map_err(|error| error.to_api())?;
        Ok(Pass::Gone)
    }
}

/// How long a guest was given to shut down whose power is cut by this step, against the first wish.
fn cuts_power(record: &Record, seen: &Seen, step: Step) -> Option<u32> {
    let stop = record.intent.stop;
    let is_up = matches!(
        seen.guest,
        GuestSeen::Alive(GuestStatus::Running | GuestStatus::Paused | GuestStatus::Silent)
    );
    let was_asked = stop.mode == StopMode::Graceful && !record.intent.deleting;
    (matches!(step, Step::Quit | Step::Kill) && is_up && was_asked).then_some(stop.deadline_ms)
}

fn ownership_unchecked() -> ApiError {
    let message = "the other hosts are being asked whether one of them has taken it over";
    ApiError::new(ErrorCode::MayRunElsewhere, message)
}

fn note_end(record: &mut Record) {
    if let Some(launch) = &mut record.launch {
        launch.ended = true;
    }
    record.live = crate::ledger::Live::default();
}

async fn changed(guest: Option<&mut Box<dyn Guest>>) {
    match guest {
        Some(guest) => guest.changed().await,
        None => std::future::pending().await,
    }
}

async fn progressed(sightings: Option<&mut watch::Receiver<Sighting>>) {
    let Some(sightings) = sightings else {
        return std::future::pending().await;
    };
    if sightings.changed().await.is_err() {
        // The console has ended. Its guest most likely too, which is heard elsewhere.
        std::future::pending::<()>().await;
    }
}
