// Dialog that starts a rehearsal, and then leads to its copies.

import { useEffect, useState } from 'react';

import type { ApiError, RehearsalPreviewCopy } from '../../api/generated/contract';
import { BatchControls } from '../../components/BatchControls';
import { BulkRunStatus } from '../../components/BulkRunStatus';
import { createHostNamer } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { formatDateTime } from '../../domain/format';
import { findInstance, type Pool } from '../../domain/pool';
import { DEFAULT_LIFETIME_S, describeShortage, LIFETIMES_S, listCopies, rehearseDisabledReason } from '../../domain/rehearsal';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Fact, Facts, Notice, Section } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useBatch } from '../../session/useBatch';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useQuery } from '../../session/useQuery';
import { useSampledPool } from '../../session/useSampledPool';
import { LifetimeField } from './LifetimeField';
import { DataFromField, OriginalsField, type RehearsalSource } from './SourceFields';

interface RehearseDialogProps {
  ids: readonly string[];
  /** The restore point to preselect, and the host that has listed it. */
  point: { readonly host: string; readonly takenAt: string } | undefined;
}

/** A rehearsal with at least one copy. */
interface StartedRehearsal {
  readonly id: string;
  /** ID of the original whose copy is opened. */
  readonly original: string;
  readonly hasFailures: boolean;
}

const nameOf = ({ name }: RehearsalPreviewCopy) => name;

/** Prefers the host of one of the instances, because hosts outside the cluster network list only their own restore points. */
function chooseListingHost(pool: Pool, ids: readonly string[]): string {
  const hosts = [...ids.flatMap((id) => findInstance(pool, id)?.host ?? []), ...pool.hosts.values()];
  return hosts.find(({ link }) => link.state === 'connected')?.id ?? '';
}

export function RehearseDialog({ ids, point }: RehearseDialogProps) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const pool = useSampledPool();
  const batch = useBatch(nameOf);
  const [host] = useState(() => point?.host ?? chooseListingHost(pool, ids));
  const [source, setSource] = useState<RehearsalSource>(() =>
    point ? { instances: ids, asOf: point.takenAt } : { instances: ids.filter((id) => !rehearseDisabledReason(pool, id, 'now')), asOf: null },
  );
  const [lifetime, setLifetime] = useState(DEFAULT_LIFETIME_S);
  const [started, setStarted] = useState<StartedRehearsal>();

  const selection = { host, instances: [...source.instances], as_of: source.asOf };
  const listing = useQuery('host_backups', { machine: host, action: { kind: 'list_restore_points' } });
  const preview = useQuery('rehearsal_preview', source.instances.length > 0 ? selection : undefined);

  // The pool may learn of the copies only after the command has returned.
  const copyId = session.pool((state) => started && listCopies(state.pool, started.id).find(({ rehearsal }) => rehearsal.original === started.original)?.id);
  const { navigate } = session.view.getState();
  const openCopy = () => {
    if (copyId === undefined) return;
    close();
    navigate({ page: 'instance', id: copyId });
  };
  useEffect(() => {
    if (started?.hasFailures === false) openCopy();
  });

  const start = async (copies: readonly RehearsalPreviewCopy[]) => {
    let id = '';
    const result = await batch.run(copies, (batchId) => {
      id = batchId;
      return session.platform.call('rehearsal_start', { ...selection, batch: id, lifetime_s: lifetime });
    });
    const first = result?.succeeded[0];
    if (!result || !first) return;

    const hasFailures = result.failures.length > 0;
    if (batch.isDialogOpen()) setStarted({ id, original: first.original, hasFailures });
    else if (!hasFailures) session.toasts.getState().show({ kind: 'said', message: { key: 'rehearsal.started' } });
  };

  const explainFailure = (error: ApiError, { original, data_at: dataAt }: RehearsalPreviewCopy) => {
    const copyHost = dataAt === null ? findInstance(pool, original)?.host : undefined;
    const shortage = describeShortage(error, copyHost && createHostNamer(i18n).within(copyHost));
    return shortage && i18n.format(shortage);
  };

  const isAsking = !batch.progress && !started;
  const isBusy = batch.progress !== undefined || (started !== undefined && copyId === undefined);
  const blocker = source.instances.map((id) => rehearseDisabledReason(pool, id, source.asOf === null ? 'now' : 'restore_point')).find(Boolean);
  const problem = blocker ? i18n.format(blocker) : preview.error && formatError(preview.error, i18n);
  const incomplete = preview.data ? undefined : i18n.t(source.instances.length === 0 ? 'rehearsal.none' : 'dialog.working');
  const disabledReason = isAsking ? (problem ?? incomplete) : undefined;

  const fields = { pool, points: listing.data?.restore_points?.points ?? [], source, onChange: setSource };
  return (
    <FormDialog
      title={i18n.t('rehearsal.title')}
      subtitle={i18n.t('rehearsal.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t(isAsking ? 'dialog.cancel' : 'dialog.close')}
      submit={{ label: i18n.t(started ? 'rehearsal.show' : 'rehearsal.start'), icon: 'flask', disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={
        <>
          {isAsking && problem !== undefined && <Notice tone="warn">{problem}</Notice>}
          <BulkRunStatus run={batch} nameOf={nameOf} explain={explainFailure} />
          <BatchControls batch={batch} />
          {/* A second start would be another rehearsal, with a network of its own. */}
          {started?.hasFailures && <p>{i18n.t('rehearsal.partial')}</p>}
        </>
      }
      onClose={close}
      onSubmit={() => {
        if (started) openCopy();
        else if (isAsking && disabledReason === undefined && preview.data) void start(preview.data);
      }}
    >
      {isAsking && (
        <>
          <OriginalsField {...fields} openedFor={ids} />
          <DataFromField {...fields} problem={listing.error && i18n.join(i18n.t('rehearsal.data.unlisted'), formatError(listing.error, i18n))} />
          <LifetimeField choices={LIFETIMES_S} seconds={lifetime} onSeconds={setLifetime} />
        </>
      )}
      {preview.data && <CopyPreview copies={preview.data} />}
    </FormDialog>
  );
}

function CopyPreview({ copies }: { copies: readonly RehearsalPreviewCopy[] }) {
  const i18n = useI18n();
  return (
    <Section title={i18n.t('rehearsal.copies')}>
      <Facts>
        {copies.map(({ original, name, data_at: dataAt }) => (
          <Fact key={original} name={name}>
            {dataAt === null ? i18n.t('rehearsal.copies.now') : i18n.t('rehearsal.copies.point', { time: formatDateTime(new Date(dataAt), i18n.locale) })}
          </Fact>
        ))}
      </Facts>
    </Section>
  );
}
