import { useState } from 'react';

import type { ReplacementPreview } from '../../api/generated/contract';
import { ProtectionLosses } from '../../components/ProtectionLosses';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { formatDateTime } from '../../domain/format';
import { listNetworkHosts, listReplaceable, listSuccessors } from '../../domain/hostReplacement';
import { describeNewerBackup } from '../../domain/protection';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Checkbox, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Item, Items } from '../../primitives/Page';
import { Actions, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useQuery } from '../../session/useQuery';
import { useSampledPool } from '../../session/useSampledPool';

const PREVIEW_INTERVAL_MS = 5000;

/** Selects a failed or retiring host and its successor, previews the replacement and starts it. */
export function ReplaceHostDialog({ id }: { id: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = useSampledPool();
  const { isBusy, close, submit } = useDialogSubmit();
  const [choice, setChoice] = useState<{ old?: string; successor?: string }>({});
  const [confirmedOff, setConfirmedOff] = useState<string | undefined>(undefined);

  const connected = listNetworkHosts(pool);
  const { data: members = [] } = useQuery('pool_members_list', connected[0] && { machine: connected[0].id });
  const candidates = listReplaceable(members);
  const given = choice.old ?? (id === undefined ? undefined : pool.hosts.get(id)?.host?.id);
  const isDown = (machine: string) => !connected.some(({ host }) => host?.id === machine);
  const old = candidates.find(({ machine }) => (given === undefined ? isDown(machine) : machine === given));
  const successors = listSuccessors(members, connected, old?.machine);
  const successor = successors.find((host) => host.id === choice.successor) ?? successors[0];
  // The checkbox below stands for `force`, so the preview does not report it as missing.
  const request = old && successor && { host: successor.id, request: { host: old.machine, force: true } };
  const { data: preview, error } = useQuery('preview_host_replacement', request, PREVIEW_INTERVAL_MS);

  const isConfirmed = old !== undefined && confirmedOff === old.machine;
  const cause = error ?? preview?.obstacle;
  const obstacle = connected.length === 0 ? i18n.t('replace.blocked.network') : cause ? formatError(cause, i18n) : undefined;
  const findBlocker = () => {
    if (!old) return i18n.t('replace.blocked.old');
    if (!successor) return i18n.t('replace.blocked.new');
    if (!preview) return i18n.t('replace.previewing');
    return preview.is_reachable || isConfirmed ? undefined : i18n.t('replace.blocked.unconfirmed', { host: old.name });
  };
  const disabledReason = obstacle ?? findBlocker();
  const start = async () => {
    if (!request) return;
    await session.platform.call('replace_host', { ...request, request: { ...request.request, force: isConfirmed } });
    session.view.getState().navigate({ page: 'ha' });
  };
  const namer = createHostNamer(i18n);
  const describe = ({ name, left, machine }: (typeof candidates)[number]) =>
    left ? i18n.t('replace.old.removed', { name }) : isDown(machine) ? i18n.t('replace.old.down', { name }) : name;
  return (
    <FormDialog
      title={i18n.t('replace.title')}
      subtitle={i18n.t('replace.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('replace.yes'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={obstacle !== undefined && <Notice tone="no">{obstacle}</Notice>}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && disabledReason === undefined) void submit(start());
      }}
    >
      <Select
        label={i18n.t('replace.old')}
        value={old?.machine ?? ''}
        options={[
          ...(old ? [] : [{ value: '', label: i18n.t('replace.choose'), disabled: true }]),
          ...candidates.map((member) => ({ value: member.machine, label: describe(member) })),
        ]}
        onValue={(machine) => setChoice({ ...choice, old: machine })}
      />
      <Select
        label={i18n.t('replace.new')}
        hint={i18n.t('replace.new.hint')}
        value={successor?.id ?? ''}
        options={successors.map((host) => ({ value: host.id, label: namer.title(host) }))}
        onValue={(host) => setChoice({ ...choice, successor: host })}
      />
      <Actions>
        <Button small icon="plus" onClick={() => session.view.getState().openDialog({ kind: 'add_host' })}>
          {i18n.t('replace.add')}
        </Button>
      </Actions>
      {old && successor && preview && <Effects preview={preview} old={old.name} successor={namer.within(successor)} />}
      <ProtectionLosses losses={preview?.losses ?? []} />
      {old && preview?.is_reachable === false && (
        <Checkbox
          label={i18n.t('replace.confirm', { host: old.name })}
          hint={i18n.t('replace.confirm.hint')}
          checked={isConfirmed}
          onCheck={(isOff) => setConfirmedOff(isOff ? old.machine : undefined)}
        />
      )}
    </FormDialog>
  );
}

/** What the replacement would do, in order. */
function Effects({ preview, old, successor }: { preview: ReplacementPreview; old: string; successor: string }) {
  const i18n = useI18n();
  const { is_reachable: isReachable, migrations, failovers, replicas, backup_jobs: jobs } = preview;
  const values = (names: readonly string[] = []) => ({ old, successor, names: formatNameList(names, i18n) });
  return (
    <Items>
      {migrations.length > 0 && <Item icon="check" title={i18n.t('replace.effect.migrate', values(migrations))} />}
      {failovers.map(({ name, taken_at: takenAt, newer_backup_at: newerBackupAt }, index) => (
        <Item key={index} icon="play" tone="warn" title={i18n.t('replace.effect.fail_over', { name })}>
          {i18n.join(
            i18n.t('replace.effect.fail_over.line', { time: formatDateTime(new Date(takenAt), i18n.locale) }),
            describeNewerBackup(newerBackupAt, i18n),
          )}
        </Item>
      ))}
      {preview.moves_vote && <Item icon="shield" title={i18n.t('replace.effect.vote', values())} />}
      {replicas.length > 0 && <Item icon="copy" title={i18n.t('replace.effect.replicas', values(replicas))} />}
      {jobs.length > 0 && (
        <Item icon="copy" tone={isReachable ? 'plain' : 'warn'} title={i18n.t('replace.effect.backups', values(jobs))}>
          {i18n.t(isReachable ? 'replace.effect.backups.copied' : 'replace.effect.backups.lost', values())}
        </Item>
      )}
      <Item icon="bin" title={i18n.t('replace.effect.remove', values())}>
        {i18n.t(isReachable ? 'replace.effect.remove.retired' : 'replace.effect.remove.failed')}
      </Item>
    </Items>
  );
}
