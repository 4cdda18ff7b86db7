//! Example-based and property-based tests of the instance state machine.

use api::StopInstance;
use proptest::prelude::*;

use super::*;

const NOW: Duration = Duration::from_secs(1_000);

fn intent(run: u32) -> InstanceIntent {
    InstanceIntent {
        wanted_running: run > 0,
        run,
        ..InstanceIntent::stopped()
    }
}

fn observed_with(guest: ObservedGuest) -> ObservedState {
    ObservedState {
        files_ready: true,
        guest,
        launch: None,
        failed: false,
        stop: StopProgress::default(),
        overdue_policy: OverduePolicy::StayOn,
        resets: ResetStreak::default(),
    }
}

fn launched(run: u32) -> LastLaunch {
    LastLaunch {
        run,
        same_boot: true,
        spawned: true,
        exit: GuestExitReason::Unknown,
        exited_unobserved: false,
    }
}

#[test]
fn forced_stop_kills_migrating_guest() {
    let migrating = ObservedState {
        launch: Some(launched(1)),
        ..observed_with(ObservedGuest::Alive(GuestStatus::Migrating))
    };
    assert_eq!(state_and_step(&intent(1), &migrating).1, ReconcileStep::Resume);
    for wanted_running in [false, true] {
        let forced = InstanceIntent {
            wanted_running,
            stop: StopInstance::force(),
            ..intent(2)
        };
        assert_eq!(state_and_step(&forced, &migrating).1, ReconcileStep::Kill);
    }
}

fn state_and_step(intent: &InstanceIntent, observed: &ObservedState) -> (RunState, ReconcileStep) {
    let decision = decide(intent, observed, NOW);
    (decision.state, decision.step)
}

#[test]
fn new_instance_is_created_launched_and_powered_on() {
    let fresh = ObservedState {
        files_ready: false,
        ..observed_with(ObservedGuest::Absent)
    };
    assert_eq!(
        state_and_step(&intent(1), &fresh),
        (RunState::Creating, ReconcileStep::CreateFiles)
    );
    assert_eq!(
        state_and_step(&intent(1), &observed_with(ObservedGuest::Absent)),
        (RunState::Starting, ReconcileStep::Launch)
    );
    let launched_paused = ObservedState {
        launch: Some(launched(1)),
        ..observed_with(ObservedGuest::Alive(GuestStatus::Prelaunch))
    };
    assert_eq!(
        state_and_step(&intent(1), &launched_paused),
        (RunState::Starting, ReconcileStep::PowerOn)
    );
}

#[test]
fn running_guest_is_left_alone_even_if_unresponsive() {
    for (status, state) in [
        (GuestStatus::Running, RunState::Running),
        (GuestStatus::Paused, RunState::Paused),
        (GuestStatus::Unresponsive, RunState::Running),
        (GuestStatus::ControlSocketLost, RunState::Running),
    ] {
        let alive = ObservedState {
            launch: Some(launched(1)),
            ..observed_with(ObservedGuest::Alive(status))
        };
        assert_eq!(state_and_step(&intent(1), &alive), (state, ReconcileStep::Idle));
    }
}

#[test]
fn guest_power_off_is_not_restarted() {
    let off = ObservedState {
        launch: Some(launched(1)),
        ..observed_with(ObservedGuest::Alive(GuestStatus::PoweredOff))
    };
    assert_eq!(
        state_and_step(&intent(1), &off),
        (RunState::Stopping, ReconcileStep::RecordPowerOff)
    );
}

#[test]
fn guest_exit_in_same_boot_is_a_failure() {
    let exited = ObservedState {
        launch: Some(launched(1)),
        ..observed_with(ObservedGuest::Absent)
    };
    assert_eq!(
        state_and_step(&intent(1), &exited),
        (RunState::Failed, ReconcileStep::RecordFailure)
    );
}

#[test]
fn guest_restarts_after_host_reboot() {
    let rebooted = ObservedState {
        launch: Some(LastLaunch {
            run: 1,
            same_boot: false,
            spawned: true,
            exit: GuestExitReason::Unknown,
            exited_unobserved: false,
        }),
        ..observed_with(ObservedGuest::Absent)
    };
    assert_eq!(
        state_and_step(&intent(1), &rebooted),
        (RunState::Starting, ReconcileStep::Launch)
    );
    assert_eq!(
        state_and_step(&intent(0), &rebooted),
        (RunState::Stopped, ReconcileStep::Idle)
    );
}

#[test]
fn guest_restarts_after_unobserved_exit() {
    let exited = |exit| ObservedState {
        launch: Some(LastLaunch {
            exit,
            exited_unobserved: true,
            ..launched(1)
        }),
        ..observed_with(ObservedGuest::Absent)
    };
    assert_eq!(
        state_and_step(&intent(1), &exited(GuestExitReason::Unknown)),
        (RunState::Starting, ReconcileStep::Launch)
    );
    // A known exit reason takes precedence over the exit being unobserved.
    assert_eq!(
        state_and_step(&intent(1), &exited(GuestExitReason::PoweredOff)),
        (RunState::Stopping, ReconcileStep::RecordPowerOff)
    );
    assert_eq!(
        state_and_step(&intent(0), &exited(GuestExitReason::Unknown)),
        (RunState::Stopped, ReconcileStep::Idle)
    );
}

#[test]
fn only_unexplained_exit_is_a_failure() {
    for (exit, expected) in [
        (
            GuestExitReason::Unknown,
            (RunState::Failed, ReconcileStep::RecordFailure),
        ),
        (
            GuestExitReason::PoweredOff,
            (RunState::Stopping, ReconcileStep::RecordPowerOff),
        ),
        (
            GuestExitReason::Reset,
            (RunState::Starting, ReconcileStep::Launch),
        ),
    ] {
        let exited = ObservedState {
            launch: Some(LastLaunch { exit, ..launched(1) }),
            ..observed_with(ObservedGuest::Absent)
        };
        assert_eq!(state_and_step(&intent(1), &exited), expected, "{exit:?}");
        let not_wanted = InstanceIntent {
            wanted_running: false,
            ..intent(1)
        };
        assert_eq!(
            state_and_step(&not_wanted, &exited),
            (RunState::Stopped, ReconcileStep::Idle),
            "{exit:?}"
        );
    }
}

#[test]
fn reset_loop_backs_off_then_fails() {
    let mut exited = ObservedState {
        launch: Some(LastLaunch {
            exit: GuestExitReason::Reset,
            ..launched(1)
        }),
        ..observed_with(ObservedGuest::Absent)
    };
    let reset =
        |observed: &mut ObservedState, at| observed.resets.record(1, Some(Duration::from_secs(1)), at);
    let mut now = Duration::ZERO;
    for _ in 0..3 {
        now += Duration::from_secs(1);
        reset(&mut exited, now);
    }
    let waiting = decide(&intent(1), &exited, now);
    assert_eq!(
        (waiting.state, waiting.step),
        (RunState::Starting, ReconcileStep::Idle)
    );
    assert_eq!(waiting.requeue_after, Duration::from_secs(1));
    let after_backoff = decide(&intent(1), &exited, now + waiting.requeue_after);
    assert_eq!(
        (after_backoff.state, after_backoff.step),
        (RunState::Starting, ReconcileStep::Launch)
    );
    for _ in 0..5 {
        reset(&mut exited, now);
    }
    let failed = decide(&intent(1), &exited, now);
    assert_eq!(
        (failed.state, failed.step),
        (RunState::Failed, ReconcileStep::RecordFailure)
    );
    // A new start request gets a new attempt.
    let again = decide(&intent(2), &exited, now);
    assert_eq!(
        (again.state, again.step),
        (RunState::Starting, ReconcileStep::Launch)
    );
}

#[test]
fn recorded_but_unspawned_launch_is_retried() {
    let unspawned = ObservedState {
        launch: Some(LastLaunch {
            run: 1,
            same_boot: true,
            spawned: false,
            exit: GuestExitReason::Unknown,
            exited_unobserved: false,
        }),
        ..observed_with(ObservedGuest::Absent)
    };
    assert_eq!(
        state_and_step(&intent(1), &unspawned),
        (RunState::Starting, ReconcileStep::Launch)
    );
}

#[test]
fn restart_stops_old_guest_before_launching() {
    let old = ObservedState {
        launch: Some(launched(1)),
        ..observed_with(ObservedGuest::Alive(GuestStatus::Running))
    };
    assert_eq!(
        state_and_step(&intent(2), &old),
        (RunState::Stopping, ReconcileStep::PressPowerButton)
    );
    let exited = ObservedState {
        guest: ObservedGuest::Absent,
        ..old
    };
    assert_eq!(
        state_and_step(&intent(2), &exited),
        (RunState::Starting, ReconcileStep::Launch)
    );
}

#[test]
fn stop_that_implies_the_cut_escalates_to_quit_and_kill() {
    let stopping = InstanceIntent {
        wanted_running: false,
        ..intent(1)
    };
    let at = |pressed: Option<u64>, requested: Option<u64>, quit: Option<u64>| {
        let ago = |seconds: u64| NOW.saturating_sub(Duration::from_secs(seconds));
        let observed = ObservedState {
            launch: Some(launched(1)),
            stop: StopProgress {
                requested_at: requested.map(ago),
                pressed_at: pressed.map(ago),
                quit_at: quit.map(ago),
                ..StopProgress::default()
            },
            overdue_policy: OverduePolicy::PowerOff,
            ..observed_with(ObservedGuest::Alive(GuestStatus::Running))
        };
        decide(&stopping, &observed, NOW)
    };
    assert_eq!(at(None, None, None).step, ReconcileStep::PressPowerButton);
    let waiting = at(Some(4), Some(4), None);
    assert_eq!(
        (waiting.step, waiting.requeue_after),
        (ReconcileStep::Idle, Duration::from_secs(6))
    );
    assert_eq!(at(Some(10), Some(10), None).step, ReconcileStep::PressPowerButton);
    let near_deadline = at(Some(1), Some(59), None);
    assert_eq!(
        (near_deadline.step, near_deadline.requeue_after),
        (ReconcileStep::Idle, Duration::from_secs(1))
    );
    assert_eq!(at(Some(1), Some(60), None).step, ReconcileStep::Quit);
    assert_eq!(at(Some(1), Some(62), Some(2)).step, ReconcileStep::Idle);
    assert_eq!(at(Some(1), Some(66), Some(6)).step, ReconcileStep::Kill);
}

#[test]
fn overdue_guest_stays_on_until_a_forced_stop() {
    let expired = StopProgress {
        requested_at: Some(Duration::ZERO),
        ..StopProgress::default()
    };
    let reported = StopProgress {
        is_overdue: true,
        ..StopProgress::default()
    };
    let stopping = InstanceIntent {
        wanted_running: false,
        ..intent(1)
    };
    for stop in [expired, reported] {
        for status in [
            GuestStatus::Running,
            GuestStatus::Paused,
            GuestStatus::Unresponsive,
        ] {
            let overdue = ObservedState {
                launch: Some(launched(1)),
                stop,
                ..observed_with(ObservedGuest::Alive(status))
            };
            assert_eq!(
                state_and_step(&stopping, &overdue),
                (RunState::Stopping, ReconcileStep::Idle)
            );
            assert!(stays_on(&stopping, &overdue, NOW));

            let (state, step) = state_and_step(&intent(2), &overdue);
            assert!(
                state != RunState::Stopping && step == ReconcileStep::Idle,
                "a restart waits too"
            );

            let forced = InstanceIntent {
                stop: StopInstance::force(),
                ..stopping.clone()
            };
            assert_eq!(state_and_step(&forced, &overdue).1, ReconcileStep::Kill);
        }
    }
}

#[test]
fn late_shutdown_completes_a_restart() {
    let mut late = ObservedState {
        launch: Some(launched(1)),
        ..observed_with(ObservedGuest::Alive(GuestStatus::PoweredOff))
    };
    late.stop.is_overdue = true;
    assert_eq!(state_and_step(&intent(2), &late).1, ReconcileStep::Quit);

    late.guest = ObservedGuest::Absent;
    assert_eq!(state_and_step(&intent(2), &late).1, ReconcileStep::Launch);
}

#[test]
fn only_containers_stateless_members_and_fenced_guests_are_cut() {
    let policy = |change: fn(&mut InstanceRecord)| {
        let mut record = crate::state::testing::record(512, 1_000);
        change(&mut record);
        OverduePolicy::of(&record)
    };
    assert_eq!(policy(|_| {}), OverduePolicy::StayOn);
    assert_eq!(
        policy(|record| record.spec.placement.service = Some(uuid::Uuid::nil())),
        OverduePolicy::PowerOff
    );
    assert_eq!(
        policy(|record| {
            record.spec.placement.service = Some(uuid::Uuid::nil());
            record.spec.placement.keeps_data = true;
        }),
        OverduePolicy::StayOn
    );
    assert_eq!(
        policy(|record| record.intent.superseded_by = Some(uuid::Uuid::nil())),
        OverduePolicy::PowerOff
    );

    let displaced_by_restore = policy(|record| {
        let disposition = crate::state::db::DiskDisposition::KeepAsOrphan(uuid::Uuid::max());
        record.intent.superseded_by = Some(uuid::Uuid::nil());
        record.intent.disk_disposition = Some(Box::new(disposition));
    });
    assert_eq!(displaced_by_restore, OverduePolicy::StayOn);
}

#[test]
fn unreachable_guest_is_only_stopped_by_force() {
    let unreachable = ObservedState {
        launch: Some(launched(1)),
        stop: StopProgress {
            requested_at: Some(Duration::ZERO),
            ..StopProgress::default()
        },
        ..observed_with(ObservedGuest::Alive(GuestStatus::ControlSocketLost))
    };
    let stopped = |stop| InstanceIntent {
        wanted_running: false,
        stop,
        ..intent(1)
    };
    let graceful = state_and_step(&stopped(StopInstance::graceful()), &unreachable);
    assert_eq!(graceful, (RunState::Stopping, ReconcileStep::Idle));
    let forced = state_and_step(&stopped(StopInstance::force()), &unreachable);
    assert_eq!(forced, (RunState::Stopping, ReconcileStep::Kill));
}

#[test]
fn forced_stop_and_delete_kill_immediately() {
    let alive = observed_with(ObservedGuest::Alive(GuestStatus::Running));
    let forced = InstanceIntent {
        wanted_running: false,
        stop: StopInstance::force(),
        ..intent(1)
    };
    assert_eq!(
        state_and_step(&forced, &alive),
        (RunState::Stopping, ReconcileStep::Kill)
    );
    let deleting = InstanceIntent {
        deleting: true,
        ..intent(1)
    };
    assert_eq!(
        state_and_step(&deleting, &alive),
        (RunState::Deleting, ReconcileStep::Kill)
    );
    assert_eq!(
        state_and_step(&deleting, &observed_with(ObservedGuest::Absent)),
        (RunState::Deleting, ReconcileStep::Remove)
    );
}

/// Model of an instance and its host, for event sequences of any length.
#[derive(Debug, Clone)]
struct InstanceModel {
    intent: InstanceIntent,
    observed: ObservedState,
    now: Duration,
    removed: bool,
    /// Whether the guest honours the power button, and the hypervisor the quit command.
    cooperative: bool,
    launches_of_run: std::collections::BTreeMap<(u32, u32), u32>,
    boot: u32,
    launch_boot: u32,
}

#[derive(Debug, Clone)]
enum ModelEvent {
    Start,
    Stop(StopMode),
    Restart,
    Delete,
    GuestCrashes,
    GuestPowersOff,
    GuestHangs,
    AgentRestarts,
    AgentCrashesBeforeSpawn,
    HostReboots,
    LogoutKillsAll,
    TimePasses(u16),
    Passes(u8),
}

fn arbitrary_event() -> impl Strategy<Value = ModelEvent> {
    prop_oneof![
        Just(ModelEvent::Start),
        Just(ModelEvent::Stop(StopMode::Graceful)),
        Just(ModelEvent::Stop(StopMode::Force)),
        Just(ModelEvent::Restart),
        Just(ModelEvent::Delete),
        Just(ModelEvent::GuestCrashes),
        Just(ModelEvent::GuestPowersOff),
        Just(ModelEvent::GuestHangs),
        Just(ModelEvent::AgentRestarts),
        Just(ModelEvent::AgentCrashesBeforeSpawn),
        Just(ModelEvent::HostReboots),
        Just(ModelEvent::LogoutKillsAll),
        (0_u16..200).prop_map(ModelEvent::TimePasses),
        (0_u8..5).prop_map(ModelEvent::Passes),
    ]
}

impl InstanceModel {
    fn new(start: bool, cooperative: bool) -> Self {
        Self {
            intent: intent(u32::from(start)),
            observed: ObservedState {
                files_ready: false,
                // Otherwise a guest that ignores the power button never converges.
                overdue_policy: OverduePolicy::PowerOff,
                ..observed_with(ObservedGuest::Absent)
            },
            now: Duration::ZERO,
            removed: false,
            cooperative,
            launches_of_run: std::collections::BTreeMap::new(),
            boot: 0,
            launch_boot: 0,
        }
    }

    fn remove_guest(&mut self) {
        self.observed.guest = ObservedGuest::Absent;
        self.observed.stop = StopProgress::default();
    }

    fn set_status(&mut self, from: &[GuestStatus], to: GuestStatus) {
        if let ObservedGuest::Alive(status) = self.observed.guest
            && from.contains(&status)
        {
            self.observed.guest = ObservedGuest::Alive(to);
        }
    }

    fn apply(&mut self, event: &ModelEvent) {
        match event {
            ModelEvent::Start if !self.intent.deleting && !self.intent.wanted_running => {
                self.intent.power_on();
                self.observed.failed = false;
            }
            ModelEvent::Stop(mode) if !self.intent.deleting => {
                self.intent.wanted_running = false;
                self.intent.stop.mode = *mode;
            }
            ModelEvent::Restart if self.intent.wanted_running && !self.intent.deleting => {
                self.intent.power_on();
            }
            ModelEvent::Delete => {
                self.intent.deleting = true;
                self.intent.wanted_running = false;
            }
            ModelEvent::GuestCrashes => self.remove_guest(),
            ModelEvent::GuestPowersOff => self.set_status(&[GuestStatus::Running], GuestStatus::PoweredOff),
            ModelEvent::GuestHangs => self.set_status(&[GuestStatus::Running], GuestStatus::Unresponsive),
            ModelEvent::AgentRestarts => self.observed.stop = StopProgress::default(),
            ModelEvent::AgentCrashesBeforeSpawn => {
                // The launch is recorded, but no process is spawned.
                let decision = decide(&self.intent, &self.observed, self.now);
                if decision.step == ReconcileStep::Launch {
                    self.record_launch(false);
                }
                self.observed.stop = StopProgress::default();
            }
            ModelEvent::HostReboots => {
                self.remove_guest();
                self.boot += 1;
                if let Some(launch) = &mut self.observed.launch {
                    launch.same_boot = false;
                }
            }
            ModelEvent::LogoutKillsAll => {
                self.remove_guest();
                // Like a reboot, each logout allows one more launch.
                self.boot += 1;
                if let Some(launch) = &mut self.observed.launch {
                    launch.exited_unobserved = true;
                }
            }
            ModelEvent::TimePasses(seconds) => self.now += Duration::from_secs(u64::from(*seconds)),
            ModelEvent::Passes(count) => {
                for _ in 0..*count {
                    self.pass();
                }
            }
            ModelEvent::Start | ModelEvent::Stop(_) | ModelEvent::Restart => {}
        }
    }

    fn record_launch(&mut self, spawned: bool) {
        self.observed.launch = Some(LastLaunch {
            run: self.intent.run,
            same_boot: true,
            spawned,
            exit: GuestExitReason::Unknown,
            exited_unobserved: false,
        });
        self.launch_boot = self.boot;
    }

    /// Runs one pass. Returns `true` if there was nothing to do.
    fn pass(&mut self) -> bool {
        if self.removed {
            return true;
        }
        let decision = decide(&self.intent, &self.observed, self.now);
        let alive = matches!(self.observed.guest, ObservedGuest::Alive(_));
        match decision.step {
            ReconcileStep::Idle => {
                assert!(
                    !decision.requeue_after.is_zero(),
                    "idling without a delay is a busy loop"
                );
                return true;
            }
            ReconcileStep::CreateFiles => self.observed.files_ready = true,
            ReconcileStep::Launch => {
                assert!(!alive, "a guest would run twice");
                assert!(
                    self.intent.wanted_running && !self.intent.deleting,
                    "the launch was not requested"
                );
                assert!(self.observed.files_ready);
                let count = self
                    .launches_of_run
                    .entry((self.intent.run, self.boot))
                    .or_default();
                *count += 1;
                assert_eq!(*count, 1, "each power-on must be launched at most once per boot");
                self.record_launch(true);
                self.observed.guest = ObservedGuest::Alive(GuestStatus::Prelaunch);
                self.observed.stop = StopProgress::default();
            }
            ReconcileStep::PowerOn | ReconcileStep::Resume => {
                assert!(self.intent.wanted_running);
                self.observed.guest = ObservedGuest::Alive(GuestStatus::Running);
            }
            ReconcileStep::PressPowerButton => {
                assert!(
                    self.may_be_stopped(),
                    "pressed the power button of a guest that should be running"
                );
                self.observed.stop.requested_at.get_or_insert(self.now);
                self.observed.stop.pressed_at = Some(self.now);
                if self.cooperative {
                    self.set_status(&[GuestStatus::Running], GuestStatus::PoweredOff);
                }
            }
            ReconcileStep::Quit => {
                assert!(self.may_be_stopped());
                self.observed.stop.quit_at.get_or_insert(self.now);
                if self.cooperative {
                    self.remove_guest();
                }
            }
            ReconcileStep::Kill => {
                assert!(self.may_be_stopped(), "killed a guest that should be running");
                self.observed.stop.killed_at = Some(self.now);
                self.remove_guest();
            }
            ReconcileStep::RecordPowerOff => self.intent.wanted_running = false,
            ReconcileStep::RecordFailure => {
                self.intent.wanted_running = false;
                self.observed.failed = true;
            }
            ReconcileStep::Remove => {
                assert!(!alive && self.intent.deleting);
                self.removed = true;
            }
        }
        false
    }

    fn may_be_stopped(&self) -> bool {
        let outdated = self
            .observed
            .launch
            .is_none_or(|launch| launch.run < self.intent.run);
        !self.intent.wanted_running || self.intent.deleting || outdated
    }

    /// Runs passes and advances the clock until nothing is left to do.
    fn converge(&mut self) {
        for _ in 0..200 {
            if self.pass() {
                let is_stopping =
                    matches!(self.observed.guest, ObservedGuest::Alive(_)) && self.may_be_stopped();
                if self.removed || !is_stopping {
                    return;
                }
                self.now += decide(&self.intent, &self.observed, self.now).requeue_after;
            }
        }
        panic!("did not converge: {self:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// Any sequence of events converges on the desired state. [`InstanceModel::pass`] also asserts that no
    /// guest runs twice, is stopped while it should run, or is restarted in a loop.
    #[test]
    fn any_event_sequence_converges_on_desired_state(
        start in any::<bool>(),
        cooperative in any::<bool>(),
        events in prop::collection::vec(arbitrary_event(), 0..40),
    ) {
        let mut model = InstanceModel::new(start, cooperative);
        for event in &events {
            model.apply(event);
            model.pass();
        }
        model.converge();
        let decision = decide(&model.intent, &model.observed, model.now);
        if model.intent.deleting {
            prop_assert!(model.removed);
        } else if model.intent.wanted_running {
            prop_assert!(matches!(model.observed.guest, ObservedGuest::Alive(GuestStatus::Running | GuestStatus::Unresponsive)));
            prop_assert_eq!(decision.state, RunState::Running);
            prop_assert!(model.observed.launch.is_some_and(|launch| launch.run == model.intent.run));
        } else {
            prop_assert_eq!(model.observed.guest, ObservedGuest::Absent);
            let expected = if model.observed.failed { RunState::Failed } else { RunState::Stopped };
            prop_assert_eq!(decision.state, expected);
        }
    }

    /// Decisions are deterministic, and exactly the idle ones delay the next pass.
    #[test]
    fn decisions_are_deterministic(
        start in any::<bool>(),
        events in prop::collection::vec(arbitrary_event(), 0..20),
    ) {
        let mut model = InstanceModel::new(start, true);
        for event in &events {
            model.apply(event);
        }
        let first = decide(&model.intent, &model.observed, model.now);
        prop_assert_eq!(first, decide(&model.intent, &model.observed, model.now));
        prop_assert_eq!(first.requeue_after.is_zero(), first.step != ReconcileStep::Idle);
    }
}
