// Actions on the pool as a whole: starting instances, setting up the cluster, plans and simulations.

import { canJoinHosts } from '../../domain/clusterNetwork';
import { ANY_CONTAINER_IMAGE } from '../../domain/containers';
import { templateDisplayTitle } from '../../domain/displayNames';
import { checkHaAvailability } from '../../domain/highAvailability';
import { poolName } from '../../domain/pools';
import { executeSimulationDisabledReason } from '../../domain/simulation';
import { stackTitle } from '../../domain/stacks';
import type { I18n } from '../../i18n/useI18n';
import type { Session } from '../../session';
import { downloadFile } from '../../session/download';
import { showCommandError } from '../../session/instances';
import { toInstanceRequest } from '../../session/view';
import { titled, type Command } from './command';

export function listPoolActions(session: Session, i18n: I18n): Command[] {
  return [
    ...startActions(session, i18n),
    ...setupActions(session, i18n),
    ...simulationActions(session, i18n),
    ...planActions(session, i18n),
    ...switchActions(session, i18n),
  ];
}

function switchActions({ platform, pools }: Session, i18n: I18n): Command[] {
  const others = pools.store.getState().pools.filter(({ id }) => id !== platform.pools?.current);
  return others.map((pool) => ({
    ...titled(i18n, 'pools.palette', undefined, { pool: poolName(pool, i18n) }),
    icon: 'pool',
    run: () => pools.switchTo(pool.id),
  }));
}

function startActions({ templates, stacks, instances, imports, view }: Session, i18n: I18n): Command[] {
  const { openDialog } = view.getState();
  return [
    { ...titled(i18n, 'templates.new', 'palette.also.new'), icon: 'plus', run: () => openDialog({ kind: 'new_instance', template: undefined }) },
    ...templates.getState().templates.map((template): Command => ({
      ...titled(i18n, 'palette.start', 'palette.also.new', { template: templateDisplayTitle(template, i18n) }),
      icon: 'play',
      run: () => void instances.create(toInstanceRequest(template), null),
    })),
    ...stacks.store.getState().templates.map((template): Command => {
      const { title, keywords } = titled(i18n, 'stacks.palette', 'palette.also.stack', { template: stackTitle(template) });
      const description = i18n.find(`stacks.template.${template.name}.line`);
      return {
        title,
        keywords: [keywords, description].join(' '),
        detail: description,
        icon: 'play',
        run: () => openDialog({ kind: 'start_stack', template }),
      };
    }),
    { ...titled(i18n, 'import.open.palette', 'palette.also.import'), icon: 'import', needs: 'import', run: imports.open },
    {
      ...titled(i18n, 'container.new.palette'),
      icon: 'plus',
      needs: 'guests',
      run: () => openDialog({ kind: 'new_instance', template: undefined, image: ANY_CONTAINER_IMAGE }),
    },
    { ...titled(i18n, 'apps.new.palette'), icon: 'plus', needs: 'guests', run: () => openDialog({ kind: 'new_app' }) },
    { ...titled(i18n, 'templates.import'), icon: 'down', needs: 'images', run: () => openDialog({ kind: 'template_file' }) },
    { ...titled(i18n, 'recycle_bin.title', 'palette.also.deleted'), icon: 'bin', needs: 'recycle_bin', run: () => openDialog({ kind: 'recycle_bin' }) },
  ];
}

function setupActions({ pool: poolStore, view }: Session, i18n: I18n): Command[] {
  const { pool } = poolStore.getState();
  const { openDialog } = view.getState();
  const actions: Command[] = [{ ...titled(i18n, 'map.add', 'palette.also.add_host'), icon: 'plus', run: () => openDialog({ kind: 'add_host' }) }];
  if (canJoinHosts(pool.hosts.values())) {
    actions.push({
      ...titled(i18n, 'cluster_network.join', 'palette.also.cluster_network'),
      icon: 'network',
      run: () => openDialog({ kind: 'join_cluster_network' }),
    });
  }
  if (checkHaAvailability(pool) === 'begin') {
    actions.push({ ...titled(i18n, 'ha.enable', 'palette.also.ha'), icon: 'shield', run: () => openDialog({ kind: 'enable_ha' }) });
  }
  if (pool.order.length > 1) {
    const run = () => openDialog({ kind: 'bulk_replication', ids: [...pool.places.keys()] });
    actions.push({ ...titled(i18n, 'palette.replication.all', 'palette.also.replication'), icon: 'copy', run });
  }
  return actions;
}

/** Simulation needs at least two hosts. */
function simulationActions({ simulation, pool: poolStore }: Session, i18n: I18n): Command[] {
  const { pool } = poolStore.getState();
  const { on: isSimulating, moves: migrations, past: history, schedule } = simulation.store.getState();
  const actions: Command[] = [];
  if (pool.order.length > 1) {
    actions.push({
      ...titled(i18n, isSimulating ? 'palette.simulation.off' : 'palette.simulation.on'),
      icon: 'arrow',
      run: () => simulation.setEnabled(!isSimulating),
    });
  }
  if (migrations.length > 0 && !executeSimulationDisabledReason(pool, schedule)) {
    actions.push({ ...titled(i18n, 'palette.simulation.execute'), icon: 'play', run: () => void simulation.execute() });
  }
  if (migrations.length > 0) actions.push({ ...titled(i18n, 'palette.simulation.discard'), icon: 'close', run: simulation.discard });
  if (isSimulating && history.length > 0) actions.push({ ...titled(i18n, 'simulation.undo.last'), icon: 'rewind', run: simulation.undo });
  return actions;
}

function planActions(session: Session, i18n: I18n): Command[] {
  const { openDialog } = session.view.getState();
  return [
    { ...titled(i18n, 'plan.balance.ask', 'palette.also.balance'), icon: 'migrate', run: () => void session.plans.generate({ ask: 'balance' }) },
    { ...titled(i18n, 'plan.consolidate.ask'), icon: 'moon', run: () => void session.plans.generate({ ask: 'consolidate' }) },
    { ...titled(i18n, 'plan.automation.open', 'palette.also.balance'), icon: 'settings', run: () => openDialog({ kind: 'automation' }) },
    { ...titled(i18n, 'plan.what_if.ask'), icon: 'arrow', run: () => openDialog({ kind: 'what_if' }) },
    { ...titled(i18n, 'palette.export'), icon: 'down', needs: 'administration', run: () => void exportInventory(session) },
  ];
}

/** Saves the pool inventory in the format that `millpondctl plan` reads, and shows the file's path. */
async function exportInventory(session: Session): Promise<void> {
  try {
    if (session.platform.account) {
      const { name, text } = await session.platform.call('inventory_file_get', {});
      downloadFile(session.toasts, name, 'application/json', text);
      return;
    }

    const { path } = await session.platform.call('inventory_save', {});
    session.toasts.getState().show({ kind: 'said', message: { key: 'palette.exported', values: { path } } });
  } catch (thrown) {
    showCommandError(session.toasts, thrown);
  }
}
