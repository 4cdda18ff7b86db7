import { mountPractice } from '../app/mountPractice';
import { mountPools } from '../app/poolSwitch';
import { loadEngine } from '../platform/practice/engine';
import { ScriptedPools } from '../platform/testing/pools';
import { buildHost, SCENES, TEMPLATES } from '../platform/testing/scenes';
import { TEST_SETTINGS, previewPlacement, ScriptedPlatform } from '../platform/testing/scripted';
import type { Settings } from '../api/generated/contract';
import { resetView, PASSWORD_PROMPT, HOST_KEY_PROMPT, INSTALL_PROMPT, VIEWS } from './views';

/**
 * Entry point of the test page, which runs the UI on a scripted platform for screenshots, browser tests and the drag
 * benchmark: `testing.html?scene=seven&theme=dark&language=zh-CN`. `churn=1` updates host usage continuously;
 * `show=palette` opens a view from `views.ts`; `pools=office,seven` adds these scenes as further pools.
 */
const query = new URLSearchParams(location.search);
const buildScene = SCENES[query.get('scene') ?? 'one'] ?? SCENES['one'];
const settings: Settings = {
  ...TEST_SETTINGS,
  theme: query.get('theme') === 'dark' ? 'dark' : 'light',
  language: query.get('language') ?? 'en',
};
const pool = buildScene?.() ?? { version: 1, machines: [], instances: [] };
const script = {
  settings,
  templates: TEMPLATES,
  bootStepMs: Number(query.get('step') ?? 1200),
  addHostResults: [HOST_KEY_PROMPT, PASSWORD_PROMPT],
};
const otherScenes = query.get('pools')?.split(',') ?? [];
const pools = new ScriptedPools({
  createPlatform: (snapshot, membership) => new ScriptedPlatform({ ...script, pool: snapshot, pools: membership }),
  place: previewPlacement,
});
const platform = pools.add(null, pool);
for (const scene of otherScenes) pools.add(scene, SCENES[scene]?.() ?? { version: 1, machines: [], instances: [] });
const engine = query.get('scene') === 'practice' ? await loadEngine() : undefined;
const session = await (engine ? mountPractice(engine, { settings }) : mountPools(platform));

/** The API that browser tests call through `window.stage`. */
const stage = {
  /** Every view's name and scene. */
  views: Object.entries(VIEWS).map(([name, view]) => ({ name, scene: view.scene })),
  /** Opens a view of the current scene and resolves once it has rendered. */
  show: async (name: string) => {
    resetView({ session, platform, pools });
    // Let the previous view unmount before opening the next.
    await new Promise((resolve) => setTimeout(resolve));
    await VIEWS[name]?.open?.({ session, platform, pools });
    await new Promise(requestAnimationFrame);
  },
  scriptInstallation: () =>
    void platform.addHostResults.splice(0, Infinity, HOST_KEY_PROMPT, INSTALL_PROMPT, {
      outcome: 'added',
      machine: buildHost({ number: 2, name: 'atlas', gib: 62 }),
    }),
  disableBackups: () => platform.backupHosts.clear(),
  choose: session.settings.update,
  /** The simulation's controller, in the scene `practice`. */
  practice: session.platform.practice,
};
Object.assign(window, { stage });
const initialView = query.get('show');
if (initialView !== null) await stage.show(initialView);

if (query.get('churn') === '1') {
  let tick = 0;
  setInterval(() => {
    const host = pool.machines[tick % pool.machines.length];
    tick += 1;
    if (host?.usage) {
      platform.updatePool({
        hosts: [{ ...host, usage: { ...host.usage, cpu_percent: (tick * 7) % 100 } }],
      });
    }
  }, 10);
}
