// The platform of the practice pool: the UI's backend is a simulator in the page. All rules are in the simulator.
//
// Commands become requests to the `practice` crate, which runs as WebAssembly, and its snapshots become the pool view. The crate's
// `request.rs` defines the requests, and `make generate` writes their TypeScript types.

import type { CommandResults, InitialState, PoolSnapshot, Settings, UiEvent } from '../../api/generated/contract';
import { PLATFORM_FEATURES } from '../../domain/platformFeatures';
import { toEpochMs } from '../../domain/simulatedTime';
import { CommandRefused, type CommandArgs, type CommandName, type Platform, type UiEventListener } from '../platform';
import { createCommandHandlers, type CommandHandlers } from './commands';
import { createPracticeController, type PracticeController } from './controller';
import type { Engine } from './engine';
import { toRefusal } from './errors';
import { createPlanTracker } from './planTracker';
import { diffPools } from './poolDelta';
import { toPoolView, toTemplate } from './poolView';
import { createRequester } from './requests';
import { loadSettings, storeSettings } from './storedSettings';

export interface PracticeOptions {
  /** Replaces the stored settings, so that the practice pool looks like the app that opened it. */
  readonly settings?: Settings;
  /** The zoom function of the app that opened it. */
  readonly zoom?: Platform['zoom'];
  /** Opens the manual of the app that opened it. */
  readonly openManual?: Platform['openManual'];
}

export type PracticePlatform = Platform & { readonly practice: PracticeController };

/** Commands after which the list of plans may differ although the simulator's state does not. */
const PLAN_COMMANDS: readonly CommandName[] = ['plan_apply', 'migrations_apply', 'plan_control', 'maintenance_enter'];

function notModelled(what: string): CommandRefused {
  return new CommandRefused({
    error: { code: 'no_such_endpoint', message: `the practice pool does not model ${what}`, details: {} },
    machine: null,
    request_id: '',
  });
}

export function createPracticePlatform(engine: Engine, options: PracticeOptions = {}): PracticePlatform {
  const practice = createPracticeController(createRequester(engine));
  const { store } = practice;
  const plans = createPlanTracker();
  const listeners = new Set<UiEventListener>();
  let settings = options.settings ?? loadSettings();

  const buildPool = (version: number): PoolSnapshot => {
    const { machines, instances } = toPoolView(store.getState());
    // In a real pool, one host executes a plan and reports it.
    return { version, instances, machines: machines.map((host, index) => (index === 0 ? { ...host, plans: plans.list(store.getState()) } : host)) };
  };
  let pool = buildPool(1);
  const publishPool = (isNewTimeline: boolean) => {
    const previous = pool;
    pool = buildPool(previous.version + 1);
    const event: UiEvent = isNewTimeline ? { kind: 'read_again' } : { kind: 'pool', change: diffPools(previous, pool) };
    for (const listener of listeners) listener.onEvent(event);
  };
  store.subscribe((state, previous) => {
    if (state.snapshot !== previous.snapshot) publishPool(state.timeline !== previous.timeline);
  });

  const listTemplates = () => store.getState().setup.templates.map(toTemplate);
  const readInitialState = (): InitialState => ({ settings, templates: listTemplates(), picture: pool, version: '' });
  const handlers: CommandHandlers = {
    ...createCommandHandlers(practice, plans, () => settings.placement),
    window_open: readInitialState,
    pool_get: () => pool,
    templates_list: listTemplates,
    settings_set: (args) => {
      storeSettings(args.settings);
      return (settings = args.settings);
    },
  };
  const handle = <Name extends CommandName>(name: Name, args: CommandArgs<Name>): CommandResults[Name] => {
    let result;
    try {
      result = handlers[name]?.(args);
    } catch (thrown) {
      throw toRefusal(thrown, store.getState().restrictions);
    }
    if (result === undefined) throw notModelled(name);
    if (PLAN_COMMANDS.includes(name)) publishPool(false);
    return result;
  };

  return {
    practice,
    missingFeatures: new Set(PLATFORM_FEATURES),
    clock: { now: () => toEpochMs(store.getState().snapshot.now_s), subscribe: store.subscribe },
    get initialState() {
      return readInitialState();
    },
    call: (name, args) => Promise.resolve().then(() => handle(name, args)),
    subscribe: (listener) => {
      listeners.add(listener);
      queueMicrotask(() => listener.onEvent({ kind: 'read_again' }));
      return () => listeners.delete(listener);
    },
    openStream: () => {
      throw notModelled('consoles');
    },
    openInBrowser: () => Promise.reject(notModelled('networks')),
    // A simulated problem must never raise a desktop notification, which would look like a real one.
    notify: () => undefined,
    setFullscreen: () => undefined,
    reportFirstRender: () => performance.mark('practice-first-render'),
    chooseFile: undefined,
    chooseFolder: undefined,
    zoom: options.zoom,
    openManual: options.openManual,
  };
}
