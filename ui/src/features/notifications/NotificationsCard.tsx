import { useState } from 'react';

import type { HostOutcome, NotificationSettings, PoolNotificationTarget } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { findRecordHost } from '../../domain/webConsole';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { ConfirmButton } from '../../primitives/ConfirmButton';
import { Card, Item, Items, Status } from '../../primitives/Page';
import { Actions, Fact, Facts, Notice, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useQuery } from '../../session/useQuery';
import { useRequest } from '../../session/useRequest';
import { HeartbeatDialog } from './HeartbeatDialog';
import { MailServerDialog } from './MailServerDialog';
import { TargetDialog } from './TargetDialog';

const REFRESH_INTERVAL_MS = 5000;

type OpenDialog = { kind: 'target'; target?: PoolNotificationTarget } | { kind: 'mail_server' } | { kind: 'heartbeat' };

/** Where the hosts send their alerts, even while the app is closed. */
export function NotificationsCard() {
  const { platform, pool } = useSession();
  const i18n = useI18n();
  const hosts = pool((state) => state.pool.hosts);
  const host = findRecordHost(hosts)?.id;
  const { data: settings, reload } = useQuery('get_notification_settings', host === undefined ? undefined : { host }, REFRESH_INTERVAL_MS);
  const [dialog, setDialog] = useState<OpenDialog>();
  const [outcomes, setOutcomes] = useState<readonly HostOutcome[]>();
  const { isBusy, error, run } = useRequest();
  if (host === undefined) return null;

  const targets = settings?.targets ?? [];
  const busyReason = isBusy ? i18n.t('notify.busy') : undefined;
  const close = () => setDialog(undefined);

  const test = () => {
    setOutcomes(undefined);
    run(async () => setOutcomes(await platform.call('notifications_test', {})));
  };
  const reloadAndTest = () => {
    reload();
    test();
  };
  const remove = (id: string) => {
    setOutcomes(undefined);
    run(async () => {
      await platform.call('remove_pool_notification_target', { host, id });
      reload();
    });
  };

  return (
    <Card padded title={i18n.t('notify.title')}>
      <Stack>
        {targets.length === 0 ? (
          <p>{i18n.t('notify.line')}</p>
        ) : (
          <Items>
            {targets.map((target) => (
              <TargetItem
                key={target.id}
                target={target}
                disabledReason={busyReason}
                onEdit={() => setDialog({ kind: 'target', target })}
                onRemove={() => remove(target.id)}
              />
            ))}
          </Items>
        )}
        {settings && <DeliveryFacts settings={settings} />}
        <Actions>
          <Button small disabledReason={busyReason} onClick={() => setDialog({ kind: 'target' })}>
            {i18n.t('notify.add')}
          </Button>
          {settings && (
            <>
              <Button small disabledReason={busyReason} onClick={() => setDialog({ kind: 'mail_server' })}>
                {i18n.t('notify.mail.edit')}
              </Button>
              <Button small onClick={() => setDialog({ kind: 'heartbeat' })}>
                {i18n.t('notify.heartbeat.edit')}
              </Button>
            </>
          )}
          {targets.length > 0 && (
            <Button small disabledReason={busyReason} onClick={test}>
              {i18n.t('notify.test')}
            </Button>
          )}
        </Actions>
        <div aria-live="polite">
          {busyReason}
          {error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
          {outcomes && <Outcomes outcomes={outcomes} />}
        </div>
      </Stack>
      {dialog?.kind === 'target' && (
        <TargetDialog host={host} settings={settings} current={dialog.target} onSaved={dialog.target ? reload : reloadAndTest} onClose={close} />
      )}
      {dialog?.kind === 'mail_server' && (
        <MailServerDialog host={host} current={settings?.mail_server} onSaved={targets.length > 0 ? reloadAndTest : reload} onClose={close} />
      )}
      {dialog?.kind === 'heartbeat' && <HeartbeatDialog host={host} current={settings?.heartbeat_url} onSaved={reload} onClose={close} />}
    </Card>
  );
}

interface TargetItemProps {
  target: PoolNotificationTarget;
  disabledReason: string | undefined;
  onEdit: () => void;
  onRemove: () => void;
}

function TargetItem({ target: { address, min_severity: severity }, disabledReason, onEdit, onRemove }: TargetItemProps) {
  const i18n = useI18n();
  return (
    <Item
      icon="bolt"
      title={address}
      trailing={
        <Actions>
          <Button small aria-label={i18n.t('notify.edit.named', { address })} onClick={onEdit}>
            {i18n.t('notify.edit')}
          </Button>
          <ConfirmButton
            label={i18n.t('notify.remove')}
            confirmLabel={i18n.t('notify.remove.sure')}
            description={i18n.t('notify.remove.named', { address })}
            disabledReason={disabledReason}
            onConfirm={onRemove}
          />
        </Actions>
      }
    >
      {i18n.t(`notify.severity.${severity}`)}
    </Item>
  );
}

function DeliveryFacts({ settings: { mail_server: server, heartbeat_url: heartbeatUrl } }: { settings: NotificationSettings }) {
  const i18n = useI18n();
  return (
    <Facts>
      <Fact name={i18n.t('notify.mail')} note={server?.sender}>
        {server?.host ?? i18n.t('notify.not_set')}
      </Fact>
      <Fact name={i18n.t('notify.heartbeat')}>{heartbeatUrl ?? i18n.t('notify.not_set')}</Fact>
    </Facts>
  );
}

function Outcomes({ outcomes }: { outcomes: readonly HostOutcome[] }) {
  const i18n = useI18n();
  const hosts = useSession().pool((state) => state.pool.hosts);
  if (outcomes.length === 0) return <Notice tone="no">{i18n.t('notify.unsupported')}</Notice>;

  const getHostTitle = (id: string) => {
    const host = hosts.get(id);
    return host ? createHostNamer(i18n).title(host) : id;
  };
  return (
    <Facts>
      {outcomes.map(({ machine: host, error }) => (
        <Fact key={host} name={getHostTitle(host)}>
          <Status tone={error ? 'no' : 'ok'}>{error ? formatError(error, i18n) : i18n.t('notify.arrived')}</Status>
        </Fact>
      ))}
    </Facts>
  );
}
