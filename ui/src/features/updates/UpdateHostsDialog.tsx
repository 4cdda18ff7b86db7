import { useState } from 'react';

import type { HostUpdatePreview, PoolHost, RollingUpdateOptions } from '../../api/generated/contract';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { isUpdatedByDefault, listCoordinators, listUpdatableHosts } from '../../domain/hostUpdates';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { Checkbox } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Status } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useQuery } from '../../session/useQuery';
import { useSampledPool } from '../../session/useSampledPool';
import styles from './Updates.module.css';

const PREVIEW_INTERVAL_MS = 5000;

/** Selects the hosts and the work of a rolling update, previews it and starts it. */
export function UpdateHostsDialog() {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const hosts = listUpdatableHosts(useSampledPool());
  const [id] = useState(() => crypto.randomUUID());
  // Fixed when the dialog opens, so that a host that reconnects is not rebooted unnoticed.
  const [selectedIds, setSelectedIds] = useState(() => hosts.filter((host) => isUpdatedByDefault(host, hosts)).map((host) => host.id));
  const [work, setWork] = useState({ packages: false, reboot: true, allow_downtime: false });
  const [isBusy, setBusy] = useState(false);
  const [refusal, setRefusal] = useState<string | undefined>(undefined);

  const selected = hosts.filter((host) => selectedIds.includes(host.id));
  const [coordinator] = listCoordinators(hosts, selected);
  const options: RollingUpdateOptions = { ...work, hosts: selected.flatMap(({ host }) => host?.id ?? []) };
  // Without hosts, the agent would update all of them.
  const request = coordinator && selected.length > 0 ? { host: coordinator.id, request: options } : undefined;
  const { data: preview, error } = useQuery('preview_rolling_update', request, PREVIEW_INTERVAL_MS);

  const listObstacles = (): readonly string[] => {
    if (selected.length === 0) return [i18n.t('updates.blocked.no_host')];
    if (!coordinator) return [i18n.t('blocked.link')];
    return (error ? [error] : (preview?.obstacles ?? [])).map((obstacle) => formatError(obstacle, i18n));
  };
  const obstacles = listObstacles();
  const disabledReason = obstacles[0] ?? (preview ? undefined : i18n.t('updates.previewing'));
  const start = async () => {
    if (!request || isBusy || disabledReason !== undefined) return;
    setBusy(true);
    setRefusal(undefined);
    try {
      await session.platform.call('start_rolling_update', { ...request, id });
      close();
      session.view.getState().navigate({ page: 'hosts' });
    } catch (thrown) {
      if (!(thrown instanceof CommandRefused)) throw thrown;
      setRefusal(formatError(thrown.error, i18n));
      setBusy(false);
    }
  };
  const problems = obstacles.length > 0 || refusal === undefined ? obstacles : [refusal];
  return (
    <FormDialog
      title={i18n.t('updates.title')}
      subtitle={i18n.t('updates.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(work.reboot ? 'updates.start.reboot' : 'updates.start', { count: selected.length }), disabledReason }}
      busyLabel={isBusy ? i18n.t('updates.starting') : undefined}
      note={problems.map((problem) => (
        <Notice key={problem} tone="no">
          {problem}
        </Notice>
      ))}
      onClose={close}
      onSubmit={() => void start()}
    >
      <fieldset className={styles.group}>
        <legend>{i18n.t('updates.work')}</legend>
        <p>{i18n.t('updates.agent.line')}</p>
        <Checkbox
          label={i18n.t('updates.packages')}
          hint={i18n.t('updates.packages.line')}
          checked={work.packages}
          onCheck={(packages) => setWork({ ...work, packages })}
        />
        <Checkbox
          label={i18n.t('updates.reboot')}
          hint={i18n.t('updates.reboot.line')}
          checked={work.reboot}
          onCheck={(reboot) => setWork({ ...work, reboot })}
        />
        <Checkbox
          label={i18n.t('updates.downtime')}
          hint={i18n.t('updates.downtime.line')}
          checked={work.allow_downtime}
          disabled={!work.reboot}
          onCheck={(allow_downtime) => setWork({ ...work, allow_downtime })}
        />
      </fieldset>
      <fieldset className={styles.group} aria-busy={request !== undefined && !preview && !error}>
        <legend>{i18n.t('nav.hosts')}</legend>
        {hosts.map((host) => (
          <HostChoice
            key={host.id}
            host={host}
            isSelected={selected.includes(host)}
            onSelect={(isSelected) => setSelectedIds(isSelected ? [...selectedIds, host.id] : selectedIds.filter((other) => other !== host.id))}
            preview={preview?.hosts.find((entry) => entry.host === host.host?.id)}
            reboots={work.reboot}
          />
        ))}
        {preview && preview.hosts.length > 1 && <p>{i18n.t('updates.order', { names: preview.hosts.map(({ name }) => name).join(' → ') })}</p>}
      </fieldset>
    </FormDialog>
  );
}

interface HostChoiceProps {
  host: PoolHost;
  isSelected: boolean;
  onSelect: (isSelected: boolean) => void;
  preview: HostUpdatePreview | undefined;
  reboots: boolean;
}

/** One host's checkbox, and what the update would do to its agent and its instances. */
function HostChoice({ host, isSelected, onSelect, preview, reboots }: HostChoiceProps) {
  const i18n = useI18n();
  const version = preview?.agent_version ?? host.host?.agent_version ?? '';
  const hint = preview?.new_agent_version ? i18n.t('updates.agent.new', { version, next: preview.new_agent_version }) : i18n.t('updates.agent', { version });
  const effects = [
    ['ok', 'updates.effect.live', preview?.live_migrated],
    ['warn', 'updates.effect.interrupted', preview?.interrupted],
    [reboots ? 'warn' : 'plain', reboots ? 'updates.effect.shut_down' : 'updates.effect.stays', preview?.stranded],
  ] as const;
  return (
    <div className={styles.host}>
      <Checkbox label={createHostNamer(i18n).title(host)} hint={hint} checked={isSelected} onCheck={onSelect} />
      <ul>
        {effects.map(
          ([tone, key, names = []]) =>
            names.length > 0 && (
              <li key={key}>
                <Status tone={tone}>{i18n.t(key, { names: formatNameList(names, i18n) })}</Status>
              </li>
            ),
        )}
        {preview?.agent_obstacle && (
          <li>
            <Status tone="warn">{formatError(preview.agent_obstacle, i18n)}</Status>
          </li>
        )}
      </ul>
    </div>
  );
}
