// The frame of the instance page: heading, action bar and tab list.

import { useEffect, type ReactNode } from 'react';

import { IfSupported } from '../../components/IfSupported';
import { Link } from '../../components/Link';
import { PhaseBadge } from '../../components/PhaseBadge';
import { createHostNamer } from '../../domain/displayNames';
import { osHintOf } from '../../domain/hardware';
import { plannedDowntime } from '../../domain/health';
import { displayPhaseOf } from '../../domain/lifecycle';
import { findInstance, type Pool } from '../../domain/pool';
import type { InstanceTab } from '../../domain/route';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import { OsIcon } from '../../primitives/OsIcon';
import { Card, EmptyState, Page } from '../../primitives/Page';
import { Tabs } from '../../primitives/Tabs';
import { useSession } from '../../session';
import { ActionBar } from './ActionBar';
import { OfflineNotice } from './hardware/HardwareNotices';
import styles from './Instance.module.css';
import { MigrationCard } from './MigrationCard';
import { UnreachableCard } from './UnreachableCard';
import { useInstance, type InstanceProps } from './useInstance';

interface InstanceFrameProps {
  id: string;
  tab: InstanceTab;
  tabs: readonly { readonly id: InstanceTab; readonly label: string }[];
  renderTab: (found: InstanceProps) => ReactNode;
}

/** The ID of the instance that a reinstall created in place of this one, once it is in the pool. */
function findReplacementId(pool: Pool, id: string): string | undefined {
  const current = findInstance(pool, id)?.instance;
  if (current) return current.reset_to === undefined ? undefined : findInstance(pool, current.reset_to)?.instance.id;
  return [...pool.instances.values()].flat().find((instance) => instance.reset_of === id)?.id;
}

/** Follows the instance when it migrates or is reinstalled. A file dropped anywhere on the page is uploaded to it. */
export function InstanceFrame({ id, tab, tabs, renderTab }: InstanceFrameProps) {
  const session = useSession();
  const i18n = useI18n();
  const found = useInstance(id);
  const isLoaded = session.pool((state) => state.read);
  const replacementId = session.pool(({ pool }) => findReplacementId(pool, id));
  const { navigate } = session.view.getState();
  useEffect(() => {
    if (replacementId !== undefined) navigate({ page: 'instance', id: replacementId, tab }, { replace: true });
  }, [replacementId, tab, navigate]);
  if (!isLoaded) return null;
  const listedTab = tab === 'display' ? 'console' : tab;
  return (
    <section className={styles.frame} aria-label={i18n.t('instance.region')} data-panel-of={found?.instance.id}>
      {found ? (
        <Page title={found.instance.spec.name} summary={<Summary {...found} />} actions={<ActionBar {...found} />} fill={listedTab === 'console'}>
          <Tabs label={i18n.t('instance.region')} tabs={tabs} selected={listedTab} onSelect={(next) => navigate({ page: 'instance', id, tab: next })}>
            {found.host.link.state !== 'connected' && <UnreachableCard {...found} />}
            <MigrationCard {...found} />
            <OfflineNotice {...found} />
            {renderTab(found)}
          </Tabs>
        </Page>
      ) : (
        <InstanceNotFound />
      )}
    </section>
  );
}

function InstanceNotFound() {
  const i18n = useI18n();
  const session = useSession();
  const { navigate, openDialog } = session.view.getState();
  const actions = (
    <>
      <Button onClick={() => navigate({ page: 'instances' }, { replace: true })}>{i18n.t('instance.gone.list')}</Button>
      <IfSupported feature="recycle_bin">
        <Button icon="rewind" onClick={() => openDialog({ kind: 'recycle_bin' })}>
          {i18n.t('recycle_bin.title')}
        </Button>
      </IfSupported>
    </>
  );
  return (
    <Page title={i18n.t('instance.region')}>
      <Card>
        <EmptyState icon="instance" title={i18n.t('instance.gone')} actions={actions}>
          {session.supports('recycle_bin') ? i18n.t('instance.gone.kept') : undefined}
        </EmptyState>
      </Card>
    </Page>
  );
}

function Summary({ host, instance }: InstanceProps) {
  const i18n = useI18n();
  const phase = displayPhaseOf(instance);
  const powerState = plannedDowntime(host);
  const isConnected = host.link.state === 'connected';
  return (
    <>
      <OsIcon image={osHintOf(instance.spec)} size={18} />
      <span className={styles.state}>
        {/* The last known state of a disconnected host's instance may be stale, so it is not shown. */}
        {isConnected ? (
          <PhaseBadge phase={phase} />
        ) : (
          <Badge tone={powerState ? 'plain' : 'warn'}>{i18n.t(powerState ? `connection.${powerState}` : 'instance.unreached')}</Badge>
        )}
        {instance.rehearsal && <Badge tone="accent">{i18n.t('rehearsal.badge')}</Badge>}
        {isConnected && instance.engine?.accelerated === false && (
          <Badge tone="warn" title={i18n.t('instance.engine.emulated')}>
            {i18n.t('instance.emulated')}
          </Badge>
        )}
      </span>
      <Link to={{ page: 'host', id: host.id }}>{i18n.t('instance.on', { host: createHostNamer(i18n).within(host) })}</Link>
      {instance.spec.note !== undefined && <bdi>{instance.spec.note}</bdi>}
    </>
  );
}
