// Generated from Rust: host-runner/crates/clients/practice and host-runner/crates/shared/planner. Do not edit.
// To regenerate: make generate

/**
 * A change to the pool.
 */
export type Action = { "kind": "add_host", host: HostConfig, } | { "kind": "remove_host", host: string, } | { "kind": "power_off_host", host: string, } | { "kind": "power_on_host", host: string, } | { "kind": "suspend_host", host: string, } | { "kind": "set_draining", host: string, draining: boolean, } | { "kind": "set_disk_full", host: string, full: boolean, } | { "kind": "partition", hosts: Array<string>, } | { "kind": "create_instance", template: InstanceTemplate, name: string | null, host: string | null, } | { "kind": "start_instance", instance: string, } | { "kind": "stop_instance", instance: string, } | { "kind": "delete_instance", instance: string, } | { "kind": "resize_instance", instance: string, vcpus: number, memory_mib: number, } | { "kind": "migrate_instance", instance: string, host: string, } | { "kind": "set_load", instance: string, load: LoadPattern, } | { "kind": "set_replication", instance: string, replication: Replication | null, } | { "kind": "promote_replica", instance: string, } | { "kind": "set_service", service: ServiceConfig, } | { "kind": "delete_service", service: string, } | { "kind": "set_traffic", group: string, threads: number, } | { "kind": "set_automation", automation: Automation, } | { "kind": "execute_plan", wake: Array<string>, steps: Array<Array<PlannedMigration>>, suspend: Array<string>, };

/**
 * Why an action was refused. A refused action changes nothing.
 */
export type ActionError = { "code": "no_such_host", name: string, } | { "code": "no_such_instance", name: string, } | { "code": "no_such_service", name: string, } | { "code": "no_such_template", name: string, } | { "code": "invalid_name", name: string, } | { "code": "name_in_use", name: string, } | { "code": "does_not_fit", instance: string, refusals: Array<HostRefusal>, } | { "code": "host_unreachable", host: string, } | { "code": "host_reachable", host: string, } | { "code": "no_quorum", host: string, } | { "code": "same_host", instance: string, host: string, } | { "code": "plan_in_progress" } | { "code": "host_not_empty", host: string, } | { "code": "migrating", instance: string, } | { "code": "no_replica", instance: string, } | { "code": "out_of_range", field: string, min: number, max: number, } | { "code": "too_many", what: string, max: number, };

/**
 * A CPU architecture.
 */
export type Architecture = "x86_64" | "aarch64" | "unknown";

/**
 * What the pool does by itself.
 */
export type Automation = { 
/**
 * Whether replicated instances fail over.
 */
high_availability: boolean, 
/**
 * Whether instances are migrated to balance the load.
 */
rebalancing: boolean, 
/**
 * Whether hosts are drained and suspended while they are not needed.
 */
power_saving: boolean, };

/**
 * A block of text.
 */
export type Block = { "kind": "paragraph", content: Array<Inline>, } | { "kind": "heading", content: Array<Inline>, } | { "kind": "list", ordered: boolean, items: Array<Array<Block>>, } | { "kind": "quote", blocks: Array<Block>, } | { "kind": "code", text: string, } | { "kind": "table", header: Array<Array<Inline>>, rows: Array<Array<Array<Inline>>>, };

/**
 * What started a change.
 */
export type Cause = "user" | "rebalancing" | "power_saving" | "autoscaling";

/**
 * The result of checking a lesson.
 */
export type CheckReport = { 
/**
 * The lesson, if it could be parsed.
 */
lesson: Lesson | null, 
/**
 * The mistakes, in the order of their lines.
 */
mistakes: Array<Mistake>, 
/**
 * The run of the solution, if it could be played to its end.
 */
solution: Replay | null, 
/**
 * The run of the wrong answer, likewise.
 */
wrong: Replay | null, 
/**
 * The run without any action.
 */
idle: Replay | null, };

/**
 * The disks that a permanent host failure would destroy.
 */
export type DisksAtStake = { 
/**
 * Number of instances with disks, across all hosts.
 */
instances: number, 
/**
 * Up to 20 hosts with the largest total disk size, largest first.
 */
machines: Array<HostDisks>, };

/**
 * The measurement of all goals.
 */
export type Evaluation = { 
/**
 * One result for each of the lesson's goals, in the same order.
 */
goals: Array<GoalResult>, 
/**
 * The overall result.
 */
outcome: LessonOutcome, 
/**
 * The first action that the lesson does not allow, which fails the try.
 */
forbidden: TimedAction | null, };

/**
 * An entry in the pool's event log.
 */
export type Event = { 
/**
 * When it happened.
 */
at_s: number, 
/**
 * What happened.
 */
kind: EventKind, };

/**
 * An event, with the figures that explain it.
 */
export type EventKind = { "event": "host_added", host: string, } | { "event": "host_removed", host: string, } | { "event": "host_powered_off", host: string, } | { "event": "host_ready", host: string, } | { "event": "host_suspended", host: string, cause: Cause, } | { "event": "host_woken", host: string, cause: Cause, } | { "event": "disk_full_changed", host: string, full: boolean, } | { "event": "network_changed", hosts: Array<string>, } | { "event": "quorum_lost", host: string, reachable: number, voters: number, } | { "event": "quorum_regained", host: string, } | { "event": "instance_created", instance: string, host: string, cause: Cause, } | { "event": "instance_ready", instance: string, host: string, } | { "event": "instance_stopped", instance: string, host: string, } | { "event": "instance_deleted", instance: string, host: string, cause: Cause, } | { "event": "instance_fenced", instance: string, host: string, lease_s: number, } | { "event": "failed_over", instance: string, from: string, to: string, waited_s: number, lost_writes_s: number, } | { "event": "instance_yielded", instance: string, host: string, } | { "event": "placement_failed", instance: string, refusals: Array<HostRefusal>, } | { "event": "migration_started", instance: string, from: string, to: string, cause: Cause, from_cpu_percent: number, to_cpu_percent: number, } | { "event": "migrated", instance: string, from: string, to: string, duration_s: number, } | { "event": "migration_failed", instance: string, to: string, } | { "event": "plan_aborted", instance: string, error: ActionError, } | { "event": "service_scaled", service: string, from: number, to: number, cpu_percent: number | null, target_percent: number | null, };

/**
 * The content of a file.
 */
export type FileContent = string | Array<number>;

/**
 * A plan as the UI displays it.
 */
export type GeneratedPlan = { 
/**
 * Identifies the plan in later commands. Only the most recent few plans are retained.
 */
id: string, 
/**
 * The plan and its planning time.
 */
report: PlanReport, 
/**
 * Hypothetical hosts that the request added to the pool. A drain's excluded instances are on one that has
 * the drained host's name.
 */
added: Array<HypotheticalHost>, };

/**
 * The measurement of one goal.
 */
export type GoalResult = { 
/**
 * The measured value; absent if there is nothing to measure, such as latency without traffic.
 */
value: number | null, 
/**
 * Whether the goal is met.
 */
status: GoalStatus, };

/**
 * Whether a goal is met.
 */
export type GoalStatus = "met" | "not_met" | "undecided";

/**
 * Traffic and measurements of an instance group or a service.
 */
export type GroupStatus = { 
/**
 * Group name.
 */
name: string, 
/**
 * Hardware threads that its traffic needs now.
 */
demanded_threads: number, 
/**
 * Hardware threads of traffic that it serves now.
 */
served_threads: number, 
/**
 * Current mean response time; absent without traffic or without a serving instance.
 */
latency_ms: number | null, 
/**
 * Total time for which some of its traffic was not served.
 */
shortfall_s: number, 
/**
 * Share of all its traffic so far that was not served.
 */
dropped_percent: number, 
/**
 * Total time for which its instances were powered on.
 */
instance_hours: number, };

/**
 * A hint whose placeholders are filled.
 */
export type Hint = { 
/**
 * Its position among the lesson's hints.
 */
index: number, 
/**
 * Its text.
 */
blocks: Array<Block>, };

/**
 * Hardware of a simulated host. All of it is allocatable.
 */
export type HostConfig = { 
/**
 * Unique name.
 */
name: string, 
/**
 * Hardware threads.
 */
threads: number, 
/**
 * Memory.
 */
memory_mib: number, 
/**
 * Disk space.
 */
disk_mib: number, 
/**
 * Power draw while idle.
 */
idle_watts: number, 
/**
 * Power draw at full load.
 */
full_watts: number, };

/**
 * State of a host that a plan depends on, recorded at planning time.
 */
export type HostDependency = { 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, 
/**
 * Digest of the host's state, resources and capabilities, excluding disk capacity.
 */
offer: string, 
/**
 * Digest of the host's instances and their requirements.
 */
held: string, };

/**
 * The disks stored on one host.
 */
export type HostDisks = { 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, 
/**
 * Instances with disks on the host, running or not, largest first.
 */
instances: Array<InstanceDisks>, };

/**
 * The impact of any single host failing.
 */
export type HostFailureReport = { 
/**
 * Whether the remaining hosts could run the failed host's instances.
 */
recovery: RecoveryStatus, 
/**
 * The disks that a permanent host failure would destroy.
 */
disks_at_stake: DisksAtStake, };

/**
 * Something that a host provides to any number of instances, or not at all.
 */
export type HostFeature = { "kind": "hardware_settings" } | { "kind": "firewall" } | { "kind": "udp_forwards" } | { "kind": "containers" } | { "kind": "elasticity" } | { "kind": "uefi" } | { "kind": "secure_boot" } | { "kind": "tpm" } | { "kind": "cpu_model", 
/**
 * Name of the model.
 */
name: string, } | { "kind": "shared_folder", 
/**
 * Name of the folder.
 */
name: string, } | { "kind": "lan_network", 
/**
 * Name of the network.
 */
name: string, } | { "kind": "architecture", 
/**
 * The architecture.
 */
name: Architecture, } | { "kind": "api_revision", 
/**
 * The revision. A host lists each one that it knows.
 */
revision: number, } | { "kind": "storage_choice" };

/**
 * Why one host cannot take an instance.
 */
export type HostRefusal = { 
/**
 * Name of the host.
 */
host: string, 
/**
 * The planner's reason.
 */
refusal: Refusal, };

/**
 * State of a host.
 */
export type HostStatus = { 
/**
 * Host ID.
 */
id: string, 
/**
 * Its hardware.
 */
config: HostConfig, 
/**
 * Power state.
 */
power: PowerState, 
/**
 * When it last became reachable or unreachable.
 */
changed_at_s: number, 
/**
 * Whether a partition cuts it off from the clients.
 */
isolated: boolean, 
/**
 * Whether it is a voting member of the cluster store, which exists only with HA.
 */
is_voter: boolean, 
/**
 * Whether it is on and, with HA, reaches a majority of the cluster store's voters.
 */
has_quorum: boolean, 
/**
 * Whether it is closed to new instances.
 */
draining: boolean, 
/**
 * Whether [`Action::SetDiskFull`](crate::Action::SetDiskFull) has filled its disk.
 */
disk_full: boolean, 
/**
 * Memory allocated to running and incoming instances.
 */
memory_allocated_mib: number, 
/**
 * Disk space allocated to instances and replicas.
 */
disk_allocated_mib: number, 
/**
 * Hardware threads in use.
 */
used_threads: number, 
/**
 * Current power draw.
 */
watts: number, };

/**
 * The hypervisor that runs a guest.
 */
export type HypervisorKind = "qemu" | "microvm" | "unknown";

/**
 * A host that exists only in a plan.
 */
export type HypotheticalHost = { 
/**
 * Id of the host within the plan.
 */
id: string, 
/**
 * Display name.
 */
name: string, };

/**
 * An instance that exists at the start.
 */
export type InitialInstance = { 
/**
 * Unique name.
 */
name: string, 
/**
 * Name of its template.
 */
template: string, 
/**
 * Name of its host.
 */
host: string, 
/**
 * Whether it is running.
 */
running: boolean, 
/**
 * Its replication, with a replica that is current at the start.
 */
replication: Replication | null, };

/**
 * A run of text within a block.
 */
export type Inline = { "kind": "text", text: string, } | { "kind": "code", text: string, } | { "kind": "strong", content: Array<Inline>, } | { "kind": "emphasis", content: Array<Inline>, } | { "kind": "placeholder", name: string, } | { "kind": "quantity", value: number, unit: Unit, };

/**
 * State of an instance that a plan migrates, recorded at planning time.
 */
export type InstanceDependency = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * The instance's host at planning time; absent if it had none.
 */
machine: string | null, 
/**
 * Digest of the instance's requirements.
 */
needs: string, };

/**
 * Total disk size of one instance.
 */
export type InstanceDisks = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Combined size of the instance's disks.
 */
size_mib: Mib, };

/**
 * State of an instance.
 */
export type InstanceStatus = { 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Its current size and behaviour.
 */
template: InstanceTemplate, 
/**
 * Name of its host.
 */
host: string, 
/**
 * Name of the service that it is a member of.
 */
service: string | null, 
/**
 * Run state.
 */
state: RunState, 
/**
 * When it was created.
 */
created_at_s: number, 
/**
 * When it entered its state.
 */
changed_at_s: number, 
/**
 * The migration in progress.
 */
migration: MigrationStatus | null, 
/**
 * Its replication.
 */
replication: Replication | null, 
/**
 * Time of its replica's data.
 */
replicated_at_s: number | null, 
/**
 * Hardware threads that it wants.
 */
demanded_threads: number, 
/**
 * Hardware threads that it gets.
 */
used_threads: number, 
/**
 * Total time for which it should have served clients and did not.
 */
downtime_s: number, 
/**
 * Total time span of the writes that failovers discarded.
 */
lost_writes_s: number, };

/**
 * Size and behaviour of an instance.
 */
export type InstanceTemplate = { 
/**
 * Template name. Instances are named `NAME-1`, `NAME-2` and so on.
 */
name: string, 
/**
 * Number of vCPUs.
 */
vcpus: number, 
/**
 * Memory.
 */
memory_mib: number, 
/**
 * Disk size.
 */
disk_mib: number, 
/**
 * Time from power-on until the instance serves requests.
 */
boot_s: number, 
/**
 * The instance's own CPU load, to which its share of its group's [`Traffic`] is added.
 */
load: LoadPattern, 
/**
 * The group that shares traffic with this instance.
 */
group: string | null, 
/**
 * Whether a hard anti-affinity rule keeps the group's instances on different hosts.
 */
spread: boolean, };

/**
 * An instance, a host or the pool as a whole that a plan leaves unchanged, with the reason.
 */
export type LeftOut = { 
/**
 * Instance ID; absent if the entry concerns a host or the entire pool.
 */
instance: string | null, 
/**
 * Instance name.
 */
name: string | null, 
/**
 * Why the plan leaves it unchanged.
 */
reason: LeftOutReason, };

/**
 * Why a plan leaves an instance, a host or the pool unchanged.
 */
export type LeftOutReason = { "reason": "fixed" } | { "reason": "pinned" } | { "reason": "stopped" } | { "reason": "cooldown", 
/**
 * Remaining cooldown, in seconds.
 */
remaining_s: number, } | { "reason": "gain_too_small", 
/**
 * The best gain found; negative if every migration would raise the imbalance.
 */
gain: number, 
/**
 * The gain that a migration must exceed.
 */
needed: number, } | { "reason": "moves_spent", 
/**
 * The migration budget.
 */
moves_max: number, } | { "reason": "no_place", 
/**
 * The host with the smallest shortfall; absent if there is no other host.
 */
nearest: string | null, 
/**
 * Why that host cannot take the instance.
 */
refusals: Array<Refusal>, } | { "reason": "stays_awake", 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
machine_name: string, 
/**
 * Why the host stays awake.
 */
why: StaysAwakeReason, } | { "reason": "too_busy", 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
machine_name: string, } | { "reason": "balanced_enough", 
/**
 * The pool's imbalance.
 */
imbalance: number, 
/**
 * The imbalance above which balancing would continue.
 */
threshold: number, };

/**
 * A pool, goals to reach on it, and the text that teaches with them.
 */
export type Lesson = { 
/**
 * Identifies the lesson in translations and in students' progress.
 */
id: string, 
/**
 * Language of the text, as a BCP 47 tag.
 */
language: string, 
/**
 * Title.
 */
title: string, 
/**
 * What the lesson teaches, in a few words.
 */
concept: string | null, 
/**
 * The mistaken belief that the lesson corrects.
 */
misconception: string | null, 
/**
 * Expected duration in class.
 */
minutes: number | null, 
/**
 * The pool at the start.
 */
setup: PoolSetup, 
/**
 * When the goals are decided. Without it, they are decided whenever the pool has settled.
 */
end_s: number | null, 
/**
 * Times at which the clock pauses so that the student can act, in order.
 */
pauses_s: Array<number>, 
/**
 * The kinds of action that the student may use.
 */
allowed_actions: Array<Action["kind"]>, 
/**
 * The goals, all of which must be met.
 */
goals: Array<LessonGoal>, 
/**
 * The text before the first step.
 */
introduction: Array<Block>, 
/**
 * The steps, of which exactly one is [`StepKind::Try`].
 */
steps: Array<LessonStep>, 
/**
 * The hints, in the order in which failed tries reveal them.
 */
hints: Array<Array<Block>>, 
/**
 * Notes that students do not see.
 */
teacher_notes: Array<Block>, 
/**
 * Actions that meet the goals.
 */
solution: Array<ScriptLine>, 
/**
 * Actions that follow from the misconception and miss a goal.
 */
wrong: Array<ScriptLine>, };

/**
 * One answer to a prediction.
 */
export type LessonChoice = { 
/**
 * The answer.
 */
text: Array<Inline>, 
/**
 * Whether it is the correct one.
 */
correct: boolean, 
/**
 * Why it is right or wrong.
 */
explanation: Array<Block>, };

/**
 * Why a run cannot be judged by a lesson.
 */
export type LessonError = { "code": "invalid", mistakes: Array<Mistake>, } | { "code": "different_setup" } | { "code": "unplayable", error: RecordingError, };

/**
 * One of a lesson's files.
 */
export type LessonFile = "lesson" | "translation";

/**
 * A range that a measure must be in. At least one bound is set.
 */
export type LessonGoal = { 
/**
 * What is measured, in the lesson's words.
 */
label: string, 
/**
 * Unit of the bounds and of the measured value.
 */
unit: Unit, 
/**
 * Inclusive lower bound.
 */
at_least: number | null, 
/**
 * Inclusive upper bound.
 */
at_most: number | null, };

/**
 * The result of a try.
 */
export type LessonOutcome = "in_progress" | "passed" | "failed";

/**
 * The files of a lesson.
 */
export type LessonSource = { 
/**
 * The lesson.
 */
lesson: FileContent, 
/**
 * A translation, which replaces the lesson's text.
 */
translation: FileContent | null, };

/**
 * One `##` section of a lesson.
 */
export type LessonStep = { 
/**
 * What the student does.
 */
kind: LessonStepKind, 
/**
 * The heading.
 */
title: string, 
/**
 * The text.
 */
body: Array<Block>, 
/**
 * The answers to a prediction, of which exactly one is correct. Other steps have none.
 */
choices: Array<LessonChoice>, };

/**
 * What the student does in a step.
 */
export type LessonStepKind = "predict" | "try" | "explain";

/**
 * Load of a host or pool as a fraction of allocatable capacity: 0 is idle and 1 is full. CPU load can exceed
 * 1 when overcommitted.
 */
export type Load = { 
/**
 * Predicted CPU demand over allocatable threads.
 */
cpu: number, 
/**
 * Allocated over allocatable memory.
 */
memory: number, 
/**
 * Allocated over allocatable disk space; 0 if the host has none.
 */
disk: number, };

/**
 * CPU load over time, in percent of an instance's vCPUs.
 */
export type LoadPattern = { "kind": "constant", 
/**
 * The load.
 */
percent: number, } | { "kind": "daily", 
/**
 * Load twelve hours from the peak.
 */
low_percent: number, 
/**
 * Load at the peak.
 */
high_percent: number, 
/**
 * Hour of the peak.
 */
peak_hour: number, } | { "kind": "bursts", 
/**
 * Load between bursts.
 */
low_percent: number, 
/**
 * Load during a burst.
 */
high_percent: number, };

/**
 * A size in MiB (2^20 bytes).
 *
 * Serialized as a plain JSON number; a `u32` covers 4 PiB and is exact in every JSON parser.
 */
export type Mib = number;

/**
 * A migration in progress.
 */
export type MigrationStatus = { 
/**
 * Name of the destination host.
 */
host: string, 
/**
 * Start time.
 */
started_at_s: number, 
/**
 * Completion time.
 */
ends_at_s: number, };

/**
 * A mistake and its place.
 */
export type Mistake = { 
/**
 * The file that has the mistake.
 */
file: LessonFile, 
/**
 * Line number, starting at 1.
 */
line: number, 
/**
 * What is wrong.
 */
kind: MistakeKind, 
/**
 * `kind` in English.
 */
message: string, };

/**
 * What is wrong with a lesson.
 */
export type MistakeKind = { "code": "too_large", max_kib: number, } | { "code": "not_text" } | { "code": "no_front_matter" } | { "code": "yaml", problem: string, } | { "code": "alias" } | { "code": "too_deep", max: number, } | { "code": "too_many", max: number, } | { "code": "duplicate", name: string, first_line: number, } | { "code": "missing_key", key: string, } | { "code": "unknown", what: NameKind, name: string, nearest: string | null, known: Array<string>, } | { "code": "invalid_value", found: string, example: string, } | { "code": "time_out_of_order", time: string, } | { "code": "unsupported_markup" } | { "code": "try_steps" } | { "code": "choices" } | { "code": "misplaced_choice" } | { "code": "no_explanation" } | { "code": "hints_not_list" } | { "code": "is_translation", id: string, } | { "code": "translation_differs", part: TranslatedPart, lesson_line: number, } | { "code": "refused", error: ActionError, } | { "code": "not_allowed" } | { "code": "unexpected", expected: string, measured: string, } | { "code": "solution_fails", measured: string, } | { "code": "wrong_passes" } | { "code": "idle_passes" };

/**
 * How an instance may be migrated.
 */
export type Mobility = "live" | "cold" | "fixed" | "unknown";

/**
 * Migration of one instance to another host.
 */
export type Move = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Source host; absent if the instance had none.
 */
from: string | null, 
/**
 * Destination host.
 */
to: string, 
/**
 * The storage pool of each disk on the destination. Absent if that host has only one.
 */
storages?: Array<string>, 
/**
 * Live or offline (cold) migration. A recovery is always cold.
 */
how: Mobility, 
/**
 * The reason for the migration.
 */
reason: MoveReason, 
/**
 * Estimated duration in seconds: the instance's memory divided by the slower host's bandwidth.
 */
duration_s: number, };

/**
 * The reason for a migration.
 */
export type MoveReason = { "reason": "drain" } | { "reason": "recover" } | { "reason": "balance", 
/**
 * Reduction in [`Imbalance::value`](crate::state::Imbalance::value); always positive.
 */
gain: number, } | { "reason": "exchange", 
/**
 * The other instances in the exchange.
 */
with: Array<string>, 
/**
 * Combined reduction in imbalance.
 */
gain: number, } | { "reason": "overload", 
/**
 * The source host's CPU load before the migration.
 */
load: number, } | { "reason": "empty_for_sleep" } | { "reason": "makes_room", 
/**
 * The instance that needs the capacity.
 */
instance: string, } | { "reason": "placed" } | { "reason": "breaks_rule", 
/**
 * The violated rule.
 */
rule: Refusal, };

/**
 * What an unknown name should have named.
 */
export type NameKind = "key" | "section" | "command" | "control" | "measure" | "placeholder" | "host" | "template" | "instance" | "group" | "service";

/**
 * The pool's state, and the history that the page lacks.
 */
export type Observation = { 
/**
 * The current state.
 */
snapshot: Snapshot, 
/**
 * The events after those seen.
 */
events: Array<Event>, 
/**
 * Number of events since the start.
 */
event_count: number, 
/**
 * Number of the page's samples that are still valid.
 */
samples_kept: number, 
/**
 * The samples after those kept.
 */
samples: Array<Sample>, };

/**
 * A lesson, or the reasons why there is none.
 */
export type ParsedLesson = { 
/**
 * The lesson, if there are no mistakes.
 */
lesson: Lesson | null, 
/**
 * The mistakes, in the order of their lines.
 */
mistakes: Array<Mistake>, };

/**
 * Placement results for every host, and the best feasible host.
 */
export type PlacementPreview = { 
/**
 * One result per host, in inventory order.
 */
verdicts: Array<PlacementResult>, 
/**
 * The feasible host with the highest score, the first in case of a tie; `null` if there is none.
 */
best: string | null, };

/**
 * The result of filtering and scoring one host.
 */
export type PlacementResult = { 
/**
 * Host ID.
 */
machine: string, 
/**
 * Every reason for rejecting the host; empty if the instance fits.
 */
refusals: Array<Refusal>, 
/**
 * Score in 0..=1; 0 if the instance does not fit.
 */
score: number, 
/**
 * Breakdown of the score; empty if the instance does not fit.
 */
terms: Array<ScoreTerm>, 
/**
 * The storage pool that each disk would get. Absent if the host has only one, or the instance does not fit.
 */
storages?: Array<string>, };

/**
 * The pool state that a plan depends on.
 */
export type PlanDependencies = { 
/**
 * Migration sources and destinations, hosts that are woken or suspended, and the host being drained or
 * recovered.
 */
machines: Array<HostDependency>, 
/**
 * Instances that the plan migrates.
 */
instances: Array<InstanceDependency>, };

/**
 * A plan together with its computation time.
 */
export type PlanReport = { 
/**
 * Computation time, in milliseconds.
 */
took_ms: number, 
/**
 * Version of the pool snapshot that the plan was computed from.
 */
version: number, 
/**
 * Digest of the state that the plan depends on. The plan remains valid for any later snapshot in which
 * that state is unchanged.
 */
fingerprint: string, 
/**
 * The same state in detail, so that [`Plan::still_valid`] can report what has changed.
 */
depends_on: PlanDependencies, 
/**
 * Hosts to wake before the first step and to suspend after the last.
 */
power: Array<PowerChange>, 
/**
 * The migrations, in steps. Each step starts after the previous one has finished.
 */
steps: Array<Step>, 
/**
 * What the plan leaves unchanged, and why.
 */
left_out: Array<LeftOut>, 
/**
 * Instances that cannot be placed. A drain that would strand an instance has no migrations.
 */
stranded: Array<StrandedInstance>, 
/**
 * Disks on the hosts assumed to have failed. Their data is gone unless those hosts return.
 */
disks_lost: Array<HostDisks>, 
/**
 * Pool metrics before the plan.
 */
before: PoolState, 
/**
 * Pool metrics after the plan.
 */
after: PoolState, 
/**
 * How the plan was computed.
 */
found_by: SolverUsed, } & ({ "kind": "drain", 
/**
 * The host to drain.
 */
machine: string, } | { "kind": "balance" } | { "kind": "consolidate" } | { "kind": "recover", 
/**
 * The failed host.
 */
machine: string, } | { "kind": "what_if" });

/**
 * The kind of plan that the user requests.
 */
export type PlanRequest = { "ask": "drain", 
/**
 * The host's ID.
 */
machine: string, 
/**
 * Whether the remaining hosts' CPUs may be overcommitted.
 */
overcommit_cpu?: boolean, 
/**
 * Instances that stay on the host.
 */
excluded?: Array<string>, } | { "ask": "failure", 
/**
 * The host's ID.
 */
machine: string, } | { "ask": "balance", } | { "ask": "consolidate", } | { "ask": "what_if", 
/**
 * At most 16 edits, applied in order.
 */
edits: Array<PoolEdit>, };

/**
 * Whether a plan is still valid.
 */
export type PlanValidity = { "standing": "holds" } | { "standing": "changed", 
/**
 * The first such change.
 */
change: StalePlanError, } | { "standing": "forgotten" };

/**
 * One migration of a plan.
 */
export type PlannedMigration = { 
/**
 * Name of the instance.
 */
instance: string, 
/**
 * Name of the destination host.
 */
host: string, };

/**
 * A built-in placement policy.
 */
export type PolicyName = "spread" | "pack" | "save_power";

/**
 * A hypothetical change to the pool in a what-if plan.
 */
export type PoolEdit = { "edit": "remove_machine", 
/**
 * The host's ID.
 */
machine: string, } | { "edit": "add_machines_like", 
/**
 * The host's ID.
 */
machine: string, 
/**
 * 1..=16.
 */
count: number, } | { "edit": "scale_load", 
/**
 * Percentage of the current usage, 1..=1,000.
 */
percent: number, };

/**
 * The pool at the start of a run, and what will happen to it whatever the user does.
 */
export type PoolSetup = { 
/**
 * Seed for all randomness.
 */
seed: number, 
/**
 * Time at which the run starts.
 */
start_s: number, 
/**
 * The hosts, all powered on.
 */
hosts: Array<HostConfig>, 
/**
 * The templates that the user can drag.
 */
templates: Array<InstanceTemplate>, 
/**
 * Instances that exist at the start. Running ones have finished booting.
 */
instances: Array<InitialInstance>, 
/**
 * Services that exist at the start, with their minimum number of members.
 */
services: Array<ServiceConfig>, 
/**
 * Request rates of instance groups and services.
 */
traffic: Array<Traffic>, 
/**
 * Pool-wide settings.
 */
automation: Automation, 
/**
 * Actions that happen by themselves, such as a power failure. They do not count as the user's.
 */
schedule: Array<TimedAction>, };

/**
 * Summary metrics of a pool at one point in time.
 */
export type PoolState = { 
/**
 * Mean load of the ready hosts.
 */
mean_load: Load, 
/**
 * Highest CPU load of any awake host.
 */
highest_cpu_load: number, 
/**
 * The pool's [`Imbalance::value`](crate::state::Imbalance::value).
 */
imbalance: number, 
/**
 * Whether every single host failure is recoverable.
 */
recovery: RecoveryStatus, 
/**
 * The disks that a host failure would destroy.
 */
disks_at_stake: DisksAtStake, 
/**
 * Power draw of all awake hosts at their predicted load, in watts.
 */
power_w: number, 
/**
 * Number of awake hosts.
 */
machines_awake: number, 
/**
 * Number of instances assigned to a host.
 */
instances_placed: number, };

/**
 * A change to a host's power state.
 */
export type PowerChange = { "change": "wake", 
/**
 * Host ID.
 */
machine: string, } | { "change": "sleep", 
/**
 * Host ID.
 */
machine: string, };

/**
 * Power state of a host.
 */
export type PowerState = "on" | "off" | "booting" | "suspended";

/**
 * Everything that is needed to reproduce a run.
 */
export type Recording = { 
/**
 * Identifies the file as a recording, and its version.
 */
format: string, 
/**
 * The pool at the start.
 */
setup: PoolSetup, 
/**
 * The user's actions, in time order.
 */
actions: Array<TimedAction>, 
/**
 * The time that the run has reached.
 */
until_s: number, };

/**
 * Why a recording cannot be replayed.
 */
export type RecordingError = { "code": "unsupported_format", format: string, } | { "code": "invalid_setup", error: ActionError, } | { "code": "invalid_time", at_s: number, } | { "code": "refused", at_s: number, error: ActionError, };

/**
 * N+1 status: whether the remaining hosts could absorb the failure of any single host.
 */
export type RecoveryStatus = { "verdict": "recoverable" } | { "verdict": "not_judged" } | { "verdict": "stranding", 
/**
 * ID of the host whose failure is unrecoverable.
 */
failure: string, 
/**
 * Host name.
 */
name: string, 
/**
 * The instances that its failure would strand.
 */
stranded: Array<StrandedInstance>, 
/**
 * Total number of hosts whose failure is unrecoverable.
 */
failures: number, 
/**
 * The other such hosts, up to 20.
 */
also: Array<UnrecoverableHost>, };

/**
 * Why a host cannot accept an instance.
 */
export type Refusal = { "reason": "unreachable" } | { "reason": "draining" } | { "reason": "asleep" } | { "reason": "network_blocked", 
/**
 * The cause and the remedy, in English.
 */
cause: string, } | { "reason": "pinned_elsewhere", 
/**
 * Name of the pinned host, or its ID if it is not in this pool.
 */
machine: string, } | { "reason": "wrong_hardware", 
/**
 * Required hardware class.
 */
wanted: string, 
/**
 * The host's hardware class, if known.
 */
has: string | null, } | { "reason": "insufficient_memory", 
/**
 * Required memory, in MiB.
 */
needed_mib: Mib, 
/**
 * Unallocated memory, in MiB.
 */
free_mib: Mib, } | { "reason": "insufficient_disk", 
/**
 * Required disk space, in MiB.
 */
needed_mib: Mib, 
/**
 * Unallocated disk space, in MiB.
 */
free_mib: Mib, } | { "reason": "storage_full", 
/**
 * Name of the storage pool.
 */
storage: string, 
/**
 * Space required in the storage pool, in MiB.
 */
needed_mib: Mib, 
/**
 * Unallocated space in the storage pool, in MiB.
 */
free_mib: Mib, } | { "reason": "storage_missing", 
/**
 * Name of the storage pool.
 */
storage: string, } | { "reason": "too_many_vcpus", 
/**
 * Required vCPUs.
 */
needed: number, 
/**
 * The host's hardware threads.
 */
threads: number, } | { "reason": "too_many_vcpus_promised", 
/**
 * Required vCPUs.
 */
needed: number, 
/**
 * Unallocated vCPUs.
 */
left: number, 
/**
 * Total allocatable vCPUs.
 */
limit: number, } | { "reason": "too_busy", 
/**
 * Predicted CPU utilization with the instance, in percent, including the safety margin.
 */
expected_percent: number, 
/**
 * Utilization limit, in percent.
 */
limit_percent: number, } | { "reason": "image_missing", 
/**
 * Name of the image.
 */
image: string, } | { "reason": "image_corrupt", 
/**
 * Name of the image.
 */
image: string, } | { "reason": "no_engine", 
/**
 * Required hypervisor, if the instance specifies one.
 */
needed: HypervisorKind | null, } | { "reason": "tag_missing", 
/**
 * The missing tag.
 */
tag: string, } | { "reason": "tag_forbidden", 
/**
 * The excluded tag.
 */
tag: string, } | { "reason": "site_wrong", 
/**
 * Required site.
 */
wanted: string, 
/**
 * The host's site, if known.
 */
has: string | null, } | { "reason": "site_forbidden", 
/**
 * The excluded site.
 */
site: string, } | { "reason": "name_taken", 
/**
 * The conflicting name.
 */
name: string, } | { "reason": "not_together", 
/**
 * Name of the instance or group to share a host with.
 */
with: string, } | { "reason": "not_apart", 
/**
 * Name of the conflicting instance.
 */
from: string, } | { "reason": "breaks_recovery", 
/**
 * Name of the host whose failure would be unrecoverable.
 */
failure: string, 
/**
 * Number of instances that could not be restarted.
 */
stranded: number, } | { "reason": "feature_missing", 
/**
 * The missing feature.
 */
feature: HostFeature, } | { "reason": "insufficient_devices", 
/**
 * Model or address of the device.
 */
device: string, 
/**
 * Number of such devices that the instance requires.
 */
needed: number, 
/**
 * Number of such devices that no running instance uses.
 */
free: number, 
/**
 * Number of such devices that the host can pass through.
 */
total: number, };

/**
 * A script that was played.
 */
export type Replay = { 
/**
 * The actions that the pool accepted.
 */
actions: Array<TimedAction>, 
/**
 * When the goals were measured.
 */
until_s: number, 
/**
 * The measured goals.
 */
evaluation: Evaluation, };

/**
 * Periodic replication of an instance's disk, which HA needs to restart it on another host.
 */
export type Replication = { 
/**
 * Name of the host that stores the replica.
 */
host: string, 
/**
 * Replication interval.
 */
every_minutes: number, };

/**
 * A request of the page.
 */
export type Request = { "name": "demo_setup", "args": Record<symbol, never> } | { "name": "start", "args": { setup: PoolSetup, } } | { "name": "replay", "args": { recording: Recording, } } | { "name": "recording", "args": Record<symbol, never> } | { "name": "apply", "args": { actions: Array<Action>, } } | { "name": "advance_to", "args": { at_s: number, } } | { "name": "rewind_to", "args": { at_s: number, } } | { "name": "undo", "args": Record<symbol, never> } | { "name": "observe", "args": { events_seen: number, samples_seen: SamplesSeen | null, } } | { "name": "placement_preview", "args": { template: InstanceTemplate, policy: PolicyName, } } | { "name": "placement_reserve", "args": { template: InstanceTemplate, policy: PolicyName, } } | { "name": "recovery_check", "args": { policy: PolicyName, } } | { "name": "plan_make", "args": { ask: PlanRequest, } } | { "name": "plan_check", "args": { plan: string, } } | { "name": "lesson_parse", "args": { source: LessonSource, } } | { "name": "lesson_check", "args": { source: LessonSource, } } | { "name": "lesson_evaluate", "args": { source: LessonSource, } } | { "name": "lesson_verify", "args": { source: LessonSource, recording: Recording, } } | { "name": "lesson_hint", "args": { source: LessonSource, shown: Array<number>, refusal: ActionError | null, } };

/**
 * Why a request failed. A failed request changes nothing.
 */
export type RequestError = { "code": "malformed", message: string, } | { "code": "no_run" } | { "code": "refused", error: ActionError, } | { "code": "unplayable", error: RecordingError, } | { "code": "planner", message: string, } | { "code": "lesson", error: LessonError, };

/**
 * The result type of each request. Exists only to generate the page's types.
 */
export type RequestResults = { demo_setup: PoolSetup, start: null, replay: null, recording: Recording, apply: null, advance_to: null, rewind_to: null, undo: boolean, observe: Observation, placement_preview: PlacementPreview, placement_reserve: Array<ReserveViolation>, recovery_check: HostFailureReport, plan_make: GeneratedPlan, plan_check: PlanValidity, lesson_parse: ParsedLesson, lesson_check: CheckReport, lesson_evaluate: Evaluation, lesson_verify: Evaluation, lesson_hint: Hint | null, };

/**
 * A placement that fits, but would leave the pool unable to recover from a host failure that it tolerates
 * now.
 */
export type ReserveViolation = { 
/**
 * Host that would receive the new instance.
 */
machine: string, 
/**
 * Host whose failure could no longer be tolerated.
 */
failure: string, 
/**
 * Number of instances that could not be placed after that failure.
 */
stranded: number, };

/**
 * Run state of an instance.
 */
export type RunState = "booting" | "running" | "stopped" | "paused" | "down";

/**
 * One point of the pool's charts.
 */
export type Sample = { 
/**
 * Time of the sample.
 */
at_s: number, 
/**
 * CPU utilization of the hosts that are on.
 */
cpu_utilization_percent: number, 
/**
 * Share of the CPU demand that is not supplied.
 */
cpu_steal_percent: number, 
/**
 * Allocated share of the memory of the hosts that are on.
 */
memory_percent: number, 
/**
 * Mean response time over all served traffic; absent without any.
 */
latency_ms: number | null, 
/**
 * Total power draw.
 */
watts: number, 
/**
 * Number of instances that serve clients.
 */
running_instances: number, };

/**
 * The samples that the page already has.
 */
export type SamplesSeen = { 
/**
 * Their number.
 */
count: number, 
/**
 * Time of the last one. It differs from the pool's once the pool has thinned its samples.
 */
last_at_s: number, };

/**
 * One term of a host's score.
 */
export type ScoreTerm = { 
/**
 * Term name.
 */
name: TermName, 
/**
 * Value from 0 (worst) to 1 (best).
 */
value: number, 
/**
 * Normalized weight; all weights sum to 1.
 */
weight: number, };

/**
 * One command of a solution or a wrong answer.
 */
export type ScriptLine = { 
/**
 * Line number in the lesson file.
 */
line: number, 
/**
 * The command as written.
 */
text: string, };

/**
 * Identical instances behind a load balancer, kept at their size by the autoscaler.
 */
export type ServiceConfig = { 
/**
 * Unique name, which is also the members' group.
 */
name: string, 
/**
 * Size and behaviour of a member.
 */
template: InstanceTemplate, 
/**
 * Minimum number of members.
 */
members_min: number, 
/**
 * Maximum number of members.
 */
members_max: number, 
/**
 * Target CPU utilization for autoscaling.
 */
cpu_percent: number | null, };

/**
 * State of a service.
 */
export type ServiceStatus = { 
/**
 * Service ID.
 */
id: string, 
/**
 * Its configuration.
 */
config: ServiceConfig, 
/**
 * The size that the autoscaler wants.
 */
desired_members: number, };

/**
 * The pool at one point in time. IDs are derived from the order of creation, and match those in the planner's
 * results.
 */
export type Snapshot = { 
/**
 * The current time.
 */
now_s: number, 
/**
 * The hosts, in order of creation.
 */
hosts: Array<HostStatus>, 
/**
 * The instances, in order of creation.
 */
instances: Array<InstanceStatus>, 
/**
 * The services.
 */
services: Array<ServiceStatus>, 
/**
 * Every group that has or had traffic or instances.
 */
groups: Array<GroupStatus>, 
/**
 * Pool-wide settings.
 */
automation: Automation, 
/**
 * Measurements since the start.
 */
totals: Totals, };

/**
 * The algorithm that computes a plan.
 */
export type Solver = "heuristic" | "optimal";

/**
 * How a plan was computed.
 */
export type SolverUsed = { 
/**
 * The algorithm used.
 */
solver: Solver, 
/**
 * Whether the solver proved that no better plan exists under the same rules.
 */
proven_optimal: boolean, 
/**
 * Whether the time limit ended the search, in which case the plan is the best one found by then.
 */
stopped_by_limit: boolean, };

/**
 * The first change found that invalidates a plan.
 */
export type StalePlanError = { "changed": "machine_gone", 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, } | { "changed": "machine_offer", 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, } | { "changed": "machine_holds", 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, } | { "changed": "instance_gone", 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, } | { "changed": "instance_elsewhere", 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Name of the instance's current host; absent if it has none.
 */
is: string | null, } | { "changed": "instance_needs", 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, };

/**
 * Why a host is not suspended.
 */
export type StaysAwakeReason = { "because": "recovery" } | { "because": "awake_min", 
/**
 * Minimum number of awake hosts.
 */
machines: number, } | { "because": "saves_too_little", 
/**
 * Power that would be saved, in watts.
 */
saved_w: number, 
/**
 * Required saving, in watts.
 */
needed_w: number, };

/**
 * Migrations that can run concurrently or in any order without overloading a host.
 */
export type Step = { 
/**
 * The step's migrations.
 */
moves: Array<Move>, };

/**
 * An instance that cannot be placed on any host.
 */
export type StrandedInstance = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * The host with the smallest shortfall, or the intended destination if the migration could not be
 * scheduled; absent if there is no other host.
 */
nearest: string | null, 
/**
 * Why that host cannot take the instance; never empty if `nearest` is present.
 */
refusals: Array<Refusal>, };

/**
 * Identifies a scoring term. Higher values are better.
 */
export type TermName = "cpu_left" | "memory_left" | "disk_left" | "evenness" | "packed" | "headroom" | "awake" | "empties" | "hint" | "affinity" | "stay" | "stationary";

/**
 * An action and its time.
 */
export type TimedAction = { 
/**
 * When the action happens.
 */
at_s: number, 
/**
 * The action.
 */
action: Action, };

/**
 * Measurements since the start of the run.
 */
export type Totals = { 
/**
 * Energy that the hosts used.
 */
energy_kwh: number, 
/**
 * Total time for which instances were powered on.
 */
instance_hours: number, 
/**
 * Mean CPU utilization of the hosts that were on.
 */
cpu_utilization_percent: number, 
/**
 * Share of the instances' CPU demand that their hosts could not supply (steal time).
 */
cpu_steal_percent: number, 
/**
 * Number of migrations started.
 */
migrations: number, 
/**
 * Number of instances restarted from their replicas.
 */
failovers: number, 
/**
 * Sum of all instances' downtime, including deleted instances.
 */
downtime_s: number, };

/**
 * Requests that the serving instances of a group share.
 */
export type Traffic = { 
/**
 * Name of the group or service.
 */
group: string, 
/**
 * Demand over time, in time order. There is none before the first step.
 */
steps: Array<TrafficStep>, };

/**
 * The demand from one point in time until the next step.
 */
export type TrafficStep = { 
/**
 * Start of the step.
 */
from_s: number, 
/**
 * Hardware threads needed to serve all requests.
 */
threads: number, };

/**
 * The part in which a translation differs from its lesson.
 */
export type TranslatedPart = "id" | "goals" | "sections" | "choices" | "hints" | "placeholders";

/**
 * The unit of a measured value.
 */
export type Unit = "count" | "percent" | "seconds" | "milliseconds" | "hours" | "watts" | "kwh" | "mib";

/**
 * An additional host whose failure would be unrecoverable.
 */
export type UnrecoverableHost = { 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, 
/**
 * Number of instances that its failure would strand.
 */
stranded: number, };
