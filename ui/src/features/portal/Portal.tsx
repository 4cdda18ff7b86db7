// The portal: the page of a user who is not an administrator.

import { useState } from 'react';

import type { PortalOverview } from '../../api/generated/contract';
import { AccountSettings } from '../../components/account/AccountSettings';
import { LanguageSwitch } from '../../components/LanguageSwitch';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, EmptyState } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { Account } from './Account';
import type { PortalServices } from './context';
import { InstanceList } from './InstanceList';
import { InstanceView } from './InstanceView';
import { LabView } from './lab/LabView';
import styles from './Portal.module.css';
import { CreateDialog } from './SizeDialogs';
import { useOverview } from './useOverview';

export function Portal(services: PortalServices) {
  const i18n = useI18n();
  const { overview, lab, isUnreachable, isRefreshing, refresh } = useOverview(services.client);
  const [isCreating, setCreating] = useState(false);
  const [createdId, setCreatedId] = useState<string>();
  const [showsInstances, setShowsInstances] = useState(false);
  const { account } = services.client;
  const shownLab = showsInstances ? null : lab;

  return (
    <div className={styles.portal}>
      <header className={styles.top}>
        <b>{i18n.t('portal.title')}</b>
        {shownLab && <bdi>{overview?.user.spec.display_name || overview?.user.spec.name}</bdi>}
        {lab && (
          <Button icon={showsInstances ? 'flask' : 'list'} onClick={() => setShowsInstances(!showsInstances)}>
            {i18n.t(showsInstances ? 'lab.show' : 'lab.show_instances')}
          </Button>
        )}
        {overview?.user.spec.role === 'owner' && !shownLab && (
          <Button icon="plus" disabledReason={mayCreate(overview.user) ? undefined : i18n.t('portal.blocked.no_quota')} onClick={() => setCreating(true)}>
            {i18n.t('portal.action.create')}
          </Button>
        )}
        <LanguageSwitch settings={services.settings} />
        {account && <AccountSettings client={account} renderButton={(open) => <Button onClick={open}>{i18n.t('account.title')}</Button>} />}
        <Button onClick={() => void services.client.signOut()}>{i18n.t('sign_in.sign_out')}</Button>
      </header>
      <main className={styles.main}>
        {overview ? (
          <>
            {!shownLab && <Account user={overview.user} usage={overview.usage} />}
            <div role="status" className={styles.notices}>
              {(isUnreachable || (overview.is_partial && !shownLab)) && (
                <Notice tone="warn">{i18n.t(isUnreachable ? 'portal.stale' : 'portal.partial')}</Notice>
              )}
            </div>
            {shownLab ? (
              <LabView
                key={shownLab.lab.name}
                services={services}
                copy={shownLab}
                isRefreshing={isRefreshing}
                instances={overview.instances}
                isUnreachable={isUnreachable}
                onChanged={refresh}
              />
            ) : (
              <Instances createdId={createdId} services={services} overview={overview} isUnreachable={isUnreachable} onChanged={refresh} />
            )}
          </>
        ) : (
          <div role="status">
            {isUnreachable ? (
              <EmptyState icon="warning" title={i18n.t('sign_in.pool_unreachable')}>
                {i18n.t('portal.unreachable')}
              </EmptyState>
            ) : (
              <EmptyState icon="clock" title={i18n.t('portal.loading')} />
            )}
          </div>
        )}
      </main>
      {isCreating && overview && (
        <CreateDialog
          owner={overview.user.spec.name}
          client={services.client}
          onDone={({ id }) => {
            setCreatedId(id);
            refresh();
          }}
          onClose={() => setCreating(false)}
        />
      )}
    </div>
  );
}

/** A class that has only labs gives its students a quota of 0. */
function mayCreate({ spec: { role, quota } }: PortalOverview['user']): boolean {
  return role === 'owner' && ![quota.instances, quota.vcpus, quota.memory_mib].includes(0);
}

interface InstancesProps {
  /** The instance that the user has just created, which is shown as soon as it is listed. */
  createdId: string | undefined;
  services: PortalServices;
  overview: PortalOverview;
  isUnreachable: boolean;
  onChanged: () => void;
}

function Instances({ createdId, services, overview, isUnreachable, onChanged }: InstancesProps) {
  const i18n = useI18n();
  const [chosenId, setChosenId] = useState<string | undefined>(undefined);
  const [shownCreatedId, setShownCreatedId] = useState<string>();
  // During a reinstall, the old instance is listed until it is deleted.
  const listedIds = new Set(overview.instances.map(({ instance }) => instance.id));
  const instances = overview.instances.filter(({ instance }) => instance.reset_to === undefined || !listedIds.has(instance.reset_to));
  const current = instances.find(({ instance }) => chosenId !== undefined && [instance.id, instance.reset_of].includes(chosenId)) ?? instances[0];
  // Following the replacement keeps the choice through any number of reinstalls.
  if (current && current.instance.id !== chosenId) setChosenId(current.instance.id);
  if (createdId !== undefined && createdId !== shownCreatedId && listedIds.has(createdId)) {
    setShownCreatedId(createdId);
    setChosenId(createdId);
  }
  if (!current) {
    return (
      <Card>
        <EmptyState icon="instance" title={i18n.t('portal.empty')}>
          {i18n.t(mayCreate(overview.user) ? 'portal.empty.owner' : 'portal.empty.remedy')}
        </EmptyState>
      </Card>
    );
  }
  return (
    <div className={styles.instances}>
      {instances.length > 1 && <InstanceList instances={instances.map(({ instance }) => instance)} currentId={current.instance.id} onOpen={setChosenId} />}
      <InstanceView
        key={current.instance.id}
        services={services}
        placed={current}
        role={overview.user.spec.role}
        isUnreachable={isUnreachable}
        onChanged={onChanged}
      />
    </div>
  );
}
