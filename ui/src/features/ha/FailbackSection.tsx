// Cleanup after a failed host returns: deleting its orphaned instances and migrating failed-over instances back.

import { describeCleanup, type FailoverCleanup, findFailoverCleanups } from '../../domain/failoverCleanup';
import { describePlanProgress, planProgressPercent } from '../../domain/planExecution';
import { createHostNamer } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Actions } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';

/** One card for each host that has something to clean up. */
export function PoolFailbackSections() {
  const pool = useSession().pool((state) => state.pool);
  return findFailoverCleanups(pool, useNow(60_000)).map((failback) => <FailbackSection key={failback.host.id} {...failback} />);
}

/** The card for one host, if it has something to clean up. */
export function HostFailbackSection({ hostId }: { hostId: string }) {
  const pool = useSession().pool((state) => state.pool);
  const failback = findFailoverCleanups(pool, useNow(60_000)).find((candidate) => candidate.host.id === hostId);
  return failback && <FailbackSection {...failback} />;
}

function FailbackSection(cleanup: FailoverCleanup) {
  const { host, displaced, plan, orphans } = cleanup;
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const planFailback = () => {
    session.simulation.setEnabled(true);
    for (const id of displaced) session.simulation.setDestination(id, host.id);
  };
  return (
    <Card padded title={i18n.format(describeCleanup(cleanup, createHostNamer(i18n).title(host)))}>
      {plan && <Progress text={i18n.t('ha.failback.moving', { progress: describePlanProgress(pool, plan, i18n) })} percent={planProgressPercent(pool, plan)} />}
      {displaced.length > 0 && <p>{i18n.t('ha.failback.displaced', { count: displaced.length })}</p>}
      {orphans.length > 0 && <p>{i18n.t('ha.failback.orphans', { count: orphans.length })}</p>}
      {displaced.length + orphans.length > 0 && (
        <Actions>
          {displaced.length > 0 && (
            <Button icon="rewind" onClick={planFailback}>
              {i18n.t('ha.failback.move', { count: displaced.length })}
            </Button>
          )}
          {orphans.length > 0 && (
            <Button icon="bin" onClick={() => session.view.getState().openDialog({ kind: 'bulk_action', action: 'delete', ids: orphans })}>
              {i18n.t('ha.failback.delete', { count: orphans.length })}
            </Button>
          )}
        </Actions>
      )}
    </Card>
  );
}
