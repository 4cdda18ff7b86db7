import { useEffect, useRef } from 'react';

import type { ChecklistItem, ChecklistStep } from '../../api/generated/contract';
import { canJoinHosts } from '../../domain/clusterNetwork';
import type { MessageKey } from '../../i18n/en';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Item, Items } from '../../primitives/Page';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { offerAction } from '../../session/toasts';
import { useQuery } from '../../session/useQuery';

const REFRESH_INTERVAL_MS = 30_000;

/** What the pool lacks to survive a failure. The backend hides the list for everyone while it is done or dismissed. */
export function ProtectionChecklist() {
  const session = useSession();
  const i18n = useI18n();
  const hostCount = session.pool(({ pool }) => [...pool.hosts.values()].filter(({ link }) => link.state === 'connected').length);
  const hasDialog = session.view(({ dialog }) => dialog !== undefined);
  const isWanted = session.supports('recovery_report') && hostCount > 0;
  const { data: items = [], reload } = useQuery('checklist_get', isWanted ? {} : undefined, REFRESH_INTERVAL_MS);

  // Most steps are taken in a dialog. The query itself makes the first request.
  const seen = useRef({ hasDialog, hostCount });
  useEffect(() => {
    const hasChanged = seen.current.hasDialog !== hasDialog || seen.current.hostCount !== hostCount;
    const isFirstHost = seen.current.hostCount === 0;
    seen.current = { hasDialog, hostCount };
    if (hasChanged && !hasDialog && !isFirstHost) reload();
  }, [hasDialog, hostCount, reload]);

  const update = (pending: Promise<unknown>) => void pending.then(reload, (thrown: unknown) => showCommandError(session.toasts, thrown));
  const dismiss = () => {
    update(session.platform.call('checklist_dismiss', { is_dismissed: true }));
    offerAction(
      session.toasts,
      { kind: 'said', message: { key: 'checklist.dismissed' } },
      { label: { key: 'checklist.restore' }, run: () => update(session.platform.call('checklist_dismiss', { is_dismissed: false })) },
    );
  };

  if (items.length === 0) return null;
  const dismissButton = (
    <Button small kind="quiet" onClick={dismiss}>
      {i18n.t('checklist.dismiss')}
    </Button>
  );
  return (
    <Card title={i18n.t('checklist.title')} actions={dismissButton}>
      <Items>
        {items.map((item) => (
          <Step key={item.step} item={item} onKeySaved={() => update(session.platform.call('recovery_key_confirm', {}))} />
        ))}
      </Items>
    </Card>
  );
}

/** `label` and `run` of a button. */
type StepAction = readonly [MessageKey, () => void];

function Step({ item: { step, state, obstacles = [] }, onKeySaved }: { item: ChecklistItem; onKeySaved: () => void }) {
  const session = useSession();
  const i18n = useI18n();
  const canJoin = session.pool(({ pool }) => canJoinHosts(pool.hosts.values()));
  const { navigate, openDialog } = session.view.getState();

  const addHost: StepAction = canJoin
    ? ['cluster_network.join', () => openDialog({ kind: 'join_cluster_network' })]
    : ['checklist.add_host', () => openDialog({ kind: 'add_host' })];
  const actions: Record<ChecklistStep, readonly StepAction[]> = {
    second_host: [addHost],
    third_host: [addHost, ['witness.open', () => openDialog({ kind: 'witness' })]],
    backups: [
      obstacles.length > 0
        ? ['checklist.open_backups', () => navigate({ page: 'backups' })]
        : ['checklist.create_job', () => openDialog({ kind: 'backup_job' })],
    ],
    recovery_key: [
      ['checklist.key_saved', onKeySaved],
      ['checklist.key_lost', () => navigate({ page: 'backups' })],
    ],
    notifications: [['checklist.open_notifications', () => navigate({ page: 'settings' })]],
    self_test: [['checklist.run_self_test', () => openDialog({ kind: 'self_test' })]],
  };

  const causes = obstacles.map((obstacle) =>
    obstacle.kind === 'backups'
      ? i18n.t(`checklist.unsaved.${obstacle.cause}`, { count: obstacle.instances })
      : i18n.t('checklist.undeliverable', { count: obstacle.hosts }),
  );

  if (state === 'done') return <Item icon="check" tone="ok" title={i18n.t(`checklist.${step}.done`)} />;
  if (state === 'waiting') return <Item icon="dash" title={i18n.t(`checklist.${step}`)} />;
  return (
    <Item
      icon="arrow"
      title={i18n.t(`checklist.${step}`)}
      actions={actions[step].map(([label, run]) => (
        <Button key={label} small onClick={run}>
          {i18n.t(label)}
        </Button>
      ))}
    >
      {causes.length > 0 ? i18n.join(...causes) : i18n.t(`checklist.${step}.line`)}
    </Item>
  );
}
