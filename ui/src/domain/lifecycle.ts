// Derives an instance's displayed phase, load level and boot progress.

import type { Instance } from '../api/generated/contract';

/** An instance's displayed status: its run state combined with the guest's boot progress. */
export type Phase =
  | 'creating'
  | 'starting'
  | 'booting'
  /** The VM is running, but the guest kernel has panicked. */
  | 'crashed'
  | 'ready'
  | 'paused'
  | 'stopping'
  | 'stopped'
  | 'failed'
  | 'deleting'
  /** Its host does not respond, and only its name is known. Occurs in the portal. */
  | 'unreachable'
  /** A state introduced by a newer agent. */
  | 'unknown';

/** The instance fields that determine its phase. */
export type PhaseInput = Pick<Instance, 'state' | 'progress'> & Partial<Pick<Instance, 'failure'>>;

/** Returns an instance's phase. A running guest counts as booting until its login prompt appears. */
export function phaseOf(instance: PhaseInput): Phase {
  if (instance.state !== 'running') return instance.state;
  if (instance.failure?.code === 'guest_panicked') return 'crashed';
  return instance.progress === 'ready' ? 'ready' : 'booting';
}

/** A phase, or what is wrong with the workload of a guest that runs. It decides no action. */
export type DisplayPhase = Phase | 'degraded' | 'update_failed';

/** Returns what lists and the map say about an instance. */
export function displayPhaseOf(instance: PhaseInput & Pick<Instance, 'app'>): DisplayPhase {
  const phase = phaseOf(instance);
  if (phase !== 'ready' && phase !== 'booting') return phase;

  const { app, failure } = instance;
  if (failure?.code === 'container_failed' || (app?.faults.length ?? 0) > 0) return 'degraded';

  const last = app?.settings.schedule && !app.is_deploying ? app.last_deployment : null;
  return last?.was_scheduled && last.error && last.error.code !== 'cancelled' ? 'update_failed' : phase;
}

/** Whether the phase ends without user action. */
export function isTransitional(phase: Phase): boolean {
  return ['creating', 'starting', 'booting', 'stopping', 'deleting'].includes(phase);
}

/** Whether the host has memory allocated to an instance in this phase. */
export function holdsMemory(phase: Phase): boolean {
  return !['creating', 'stopped', 'failed', 'deleting', 'unreachable', 'unknown'].includes(phase);
}

/** An instance's CPU usage relative to the capacity of its vCPUs. */
export type LoadLevel = 'calm' | 'busy' | 'hot';

const BUSY_THRESHOLD = 0.5;
const HOT_THRESHOLD = 0.85;

/** Classifies a CPU sample. A `cpuPercent` of 100 is one fully used thread. */
export function cpuLoadLevel(cpuPercent: number, vcpus: number): LoadLevel {
  const utilization = vcpus > 0 ? cpuPercent / (100 * vcpus) : 0;
  if (utilization >= HOT_THRESHOLD) return 'hot';
  return utilization >= BUSY_THRESHOLD ? 'busy' : 'calm';
}

/** The steps from creating an instance to its login prompt. */
export const BOOT_STEPS = ['created', 'starting', 'booting', 'ready'] as const;

export type BootStepState = 'done' | 'now' | 'ahead' | 'failed';

/**
 * Returns the state of each boot step, or undefined if the instance is stopped, stopping, paused or being deleted. A
 * failure is shown at the step that the instance had reached.
 */
export function bootStepStates(instance: PhaseInput & Pick<Instance, 'engine' | 'wanted_running'>): readonly BootStepState[] | undefined {
  const phase = phaseOf(instance);
  switch (phase) {
    case 'creating':
      return ['now', 'ahead', 'ahead', 'ahead'];
    case 'starting':
      return ['done', 'now', 'ahead', 'ahead'];
    case 'booting':
      return ['done', 'done', 'now', 'ahead'];
    case 'crashed':
      return ['done', 'done', 'failed', 'ahead'];
    case 'ready':
      return ['done', 'done', 'done', 'done'];
    case 'failed':
      return instance.engine === null ? ['failed', 'ahead', 'ahead', 'ahead'] : ['done', 'failed', 'ahead', 'ahead'];
    default:
      return undefined;
  }
}

/** After this long, assume that no login prompt will appear: not every system shows one. */
const LOGIN_PROMPT_TIMEOUT_MS = 180_000;
/** After this long, a slow boot is attributed to emulation, until the longer timeout below expires. */
const EMULATED_SLOW_BOOT_MS = 45_000;
const EMULATED_LOGIN_PROMPT_TIMEOUT_MS = 900_000;

/** Returns the likely reason for a slow boot, or undefined while the boot time is still normal. */
export function diagnoseSlowBoot({ engine }: Pick<Instance, 'engine'>, elapsedMs: number): 'emulated' | 'silent' | undefined {
  if (engine?.accelerated !== false) return elapsedMs > LOGIN_PROMPT_TIMEOUT_MS ? 'silent' : undefined;
  if (elapsedMs > EMULATED_LOGIN_PROMPT_TIMEOUT_MS) return 'silent';
  return elapsedMs > EMULATED_SLOW_BOOT_MS ? 'emulated' : undefined;
}
