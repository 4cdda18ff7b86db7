// Controls a run of the practice pool: its clock, the user's actions and its history.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { PlacementResult } from '../../api/generated/contract';
import type { Action, ActionError, Event, PoolSetup, Recording, Sample, Snapshot, TimedAction } from '../../api/generated/practice';
import { isForbidden, type Restrictions } from '../../domain/practiceRestrictions';
import { PracticeError, type Requester } from './requests';

export interface PracticeState {
  readonly setup: PoolSetup;
  readonly snapshot: Snapshot;
  /** The newest events, oldest first. */
  readonly events: readonly Event[];
  /** The number of events since the start, including those dropped from `events`. */
  readonly eventCount: number;
  readonly samples: readonly Sample[];
  /** The user's actions. */
  readonly actions: readonly TimedAction[];
  /** Increases whenever the past changes: on a start, a rewind or an undo. */
  readonly timeline: number;
  readonly isRunning: boolean;
  /** Simulated seconds per real second. */
  readonly speed: number;
  readonly restrictions: Restrictions;
  /** The latest refused action or drop. Each refusal is a new object. */
  readonly lastRefusal: ActionError | undefined;
}

export interface PracticeController {
  readonly store: UseBoundStore<StoreApi<PracticeState>>;
  readonly request: Requester;
  /** Starts a new, paused run. */
  readonly start: (setup: PoolSetup, restrictions?: Restrictions) => void;
  /** Starts the example pool, without restrictions. */
  readonly startSandbox: () => void;
  /** Continues a recorded run, paused. The recording may come from a file: the simulator validates it. */
  readonly replay: (recording: Recording, restrictions?: Restrictions) => void;
  readonly recording: () => Recording;
  readonly restrict: (restrictions: Restrictions) => void;
  /**
   * Applies actions at the current time: all of them, or none.
   *
   * @throws {PracticeError} if the simulator refuses one.
   * @throws {RestrictedError} if the restrictions forbid one.
   */
  readonly apply: (...actions: readonly Action[]) => void;
  /** Records a drop that the map refused from its placement preview, without sending an action. */
  readonly noteRefusedDrop: (instance: string, verdicts: readonly PlacementResult[]) => void;
  readonly run: () => void;
  readonly pause: () => void;
  readonly setSpeed: (speed: number) => void;
  /** Skips ahead, at most to the time that the restrictions allow. */
  readonly advanceTo: (seconds: number) => void;
  /** Returns to an earlier time and discards the later actions. */
  readonly rewindTo: (seconds: number) => void;
  /** Discards the last action and returns to its time. */
  readonly undo: () => void;
  /** Starts the same setup again. */
  readonly reset: () => void;
}

/** Thrown for an action that the restrictions forbid. */
export class RestrictedError extends Error {
  constructor(readonly kind: Action['kind']) {
    super(`the action ${kind} is not allowed now`);
    this.name = 'RestrictedError';
  }
}

/** Often enough to look continuous, and seldom enough to leave most frames to a drag. */
const TICK_MS = 200;
/** A browser throttles a hidden tab's timers. The pool then slows down instead of jumping ahead unseen. */
const TICK_MAX_MS = 1000;
const EVENTS_MAX = 5000;
const INITIAL_SPEED = 10;

/** Creates a controller with the example pool, paused. */
export function createPracticeController(request: Requester): PracticeController {
  const readRun = () => {
    const { setup, actions } = request('recording', {});
    const { snapshot, events, event_count: eventCount, samples } = request('observe', { events_seen: 0, samples_seen: null });
    return { setup, actions, snapshot, events, eventCount, samples };
  };
  request('start', { setup: request('demo_setup', {}) });
  const store = create<PracticeState>(() => ({ ...readRun(), timeline: 0, isRunning: false, speed: INITIAL_SPEED, restrictions: {}, lastRefusal: undefined }));
  let timer: ReturnType<typeof setInterval> | undefined;

  /** Reads only what is new, because the clock calls this several times per second. */
  const readChanges = () => {
    const { events, eventCount, samples } = store.getState();
    const last = samples.at(-1);
    const observed = request('observe', { events_seen: eventCount, samples_seen: last ? { count: samples.length, last_at_s: last.at_s } : null });
    return {
      snapshot: observed.snapshot,
      eventCount: observed.event_count,
      events: observed.events.length === 0 ? events : [...events, ...observed.events].slice(-EVENTS_MAX),
      samples:
        observed.samples_kept === samples.length && observed.samples.length === 0 ? samples : [...samples.slice(0, observed.samples_kept), ...observed.samples],
    };
  };

  const pause = () => {
    clearInterval(timer);
    timer = undefined;
    if (store.getState().isRunning) store.setState({ isRunning: false });
  };

  const showNewTimeline = (restrictions = store.getState().restrictions) => {
    clearInterval(timer);
    timer = undefined;
    store.setState(({ timeline }) => ({ ...readRun(), timeline: timeline + 1, isRunning: false, restrictions, lastRefusal: undefined }));
  };

  const isLocked = () => store.getState().restrictions.lockedReason !== undefined;

  const advanceTo = (seconds: number) => {
    if (isLocked()) return;
    const target = Math.floor(Math.min(seconds, store.getState().restrictions.untilS ?? Infinity));
    request('advance_to', { at_s: target });
    const changes = readChanges();
    // The simulator stops at its own time limit. Pause first: a subscriber may lift the restriction and resume.
    if (changes.snapshot.now_s < target || target === store.getState().restrictions.untilS) pause();
    store.setState(changes);
  };

  const run = () => {
    if (timer !== undefined || isLocked()) return;
    let lastTickMs = performance.now();
    let owedS = 0;
    timer = setInterval(() => {
      const nowMs = performance.now();
      const { snapshot, speed } = store.getState();
      owedS += (Math.min(nowMs - lastTickMs, TICK_MAX_MS) / 1000) * speed;
      lastTickMs = nowMs;
      const wholeS = Math.floor(owedS);
      owedS -= wholeS;
      if (wholeS > 0) advanceTo(snapshot.now_s + wholeS);
    }, TICK_MS);
    store.setState({ isRunning: true });
  };

  const start = (setup: PoolSetup, restrictions: Restrictions = {}) => {
    request('start', { setup });
    showNewTimeline(restrictions);
  };

  return {
    store,
    request,
    start,
    startSandbox: () => start(request('demo_setup', {})),
    replay: (recording, restrictions = {}) => {
      request('replay', { recording });
      showNewTimeline(restrictions);
    },
    recording: () => request('recording', {}),
    restrict: (restrictions) => {
      store.setState({ restrictions });
      if (isLocked()) pause();
    },
    apply: (...actions) => {
      const forbidden = actions.find(({ kind }) => isForbidden(store.getState().restrictions, kind));
      if (forbidden) throw new RestrictedError(forbidden.kind);
      try {
        request('apply', { actions: [...actions] });
      } catch (thrown) {
        if (thrown instanceof PracticeError && thrown.error.code === 'refused') store.setState({ lastRefusal: thrown.error.error });
        throw thrown;
      }
      store.setState({ ...readChanges(), actions: request('recording', {}).actions });
    },
    noteRefusedDrop: (instance, verdicts) => {
      const refusals = store
        .getState()
        .snapshot.hosts.flatMap(({ id, config }) =>
          (verdicts.find(({ machine }) => machine === id)?.refusals ?? []).map((refusal) => ({ host: config.name, refusal })),
        );
      store.setState({ lastRefusal: { code: 'does_not_fit', instance, refusals } });
    },
    run,
    pause,
    setSpeed: (speed) => store.setState({ speed }),
    advanceTo,
    rewindTo: (seconds) => {
      request('rewind_to', { at_s: Math.floor(seconds) });
      showNewTimeline();
    },
    undo: () => {
      if (request('undo', {})) showNewTimeline();
    },
    reset: () => start(store.getState().setup, store.getState().restrictions),
  };
}
