// The portal: the page of a user who is not an administrator.

import { useState } from 'react';

import type { PortalOverview } from '../../api/generated/contract';
import { LanguageSwitch } from '../../components/LanguageSwitch';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, EmptyState } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { Account } from './Account';
import type { PortalServices } from './context';
import { InstanceList } from './InstanceList';
import { InstanceView } from './InstanceView';
import styles from './Portal.module.css';
import { useOverview } from './useOverview';

export function Portal(services: PortalServices) {
  const i18n = useI18n();
  const { overview, isUnreachable, refresh } = useOverview(services.client);
  return (
    <div className={styles.portal}>
      <header className={styles.top}>
        <b>{i18n.t('portal.title')}</b>
        <LanguageSwitch settings={services.settings} />
        <Button onClick={() => void services.client.signOut()}>{i18n.t('sign_in.sign_out')}</Button>
      </header>
      <main className={styles.main}>
        {overview ? (
          <>
            <Account user={overview.user} usage={overview.usage} />
            <div role="status" className={styles.notices}>
              {(isUnreachable || overview.is_partial) && <Notice tone="warn">{i18n.t(isUnreachable ? 'portal.stale' : 'portal.partial')}</Notice>}
            </div>
            <Instances services={services} overview={overview} isUnreachable={isUnreachable} onChanged={refresh} />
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
    </div>
  );
}

interface InstancesProps {
  services: PortalServices;
  overview: PortalOverview;
  isUnreachable: boolean;
  onChanged: () => void;
}

function Instances({ services, overview, isUnreachable, onChanged }: InstancesProps) {
  const i18n = useI18n();
  const [chosenId, setChosenId] = useState<string | undefined>(undefined);
  // During a reinstall, the old instance is listed until it is deleted.
  const listedIds = new Set(overview.instances.map(({ instance }) => instance.id));
  const instances = overview.instances.filter(({ instance }) => instance.reset_to === undefined || !listedIds.has(instance.reset_to));
  const current = instances.find(({ instance }) => chosenId !== undefined && [instance.id, instance.reset_of].includes(chosenId)) ?? instances[0];
  // Following the replacement keeps the choice through any number of reinstalls.
  if (current && current.instance.id !== chosenId) setChosenId(current.instance.id);
  if (!current) {
    return (
      <Card>
        <EmptyState icon="instance" title={i18n.t('portal.empty')}>
          {i18n.t('portal.empty.remedy')}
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
