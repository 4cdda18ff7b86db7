import { useState } from 'react';

import type { ExportFile, ExportFormat } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { findInstance } from '../../domain/pool';
import { isFullyStopped } from '../../domain/snapshots';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Select } from '../../primitives/Field';
import { FileField } from '../../primitives/FileField';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions, Log, Notice, Section, Stack } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import type { ExportJob } from '../../session/exports';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';
import type { InstanceProps } from './useInstance';

const FORMATS = ['ova', 'libvirt'] as const satisfies readonly ExportFormat[];
const CURRENT_DISKS = '';

/** Dialog that saves an instance as files for another hypervisor, or shows the export that is under way. */
export function ExportDialog({ id, snapshot }: { id: string; snapshot: string | undefined }) {
  const session = useSession();
  const host = session.pool((state) => findInstance(state.pool, id)?.host);
  const instance = session.pool((state) => findInstance(state.pool, id)?.instance);
  const job = session.exports.store((state) => state.jobs.get(id));
  if (job) return <ExportStatus job={job} />;
  return host && instance ? <ExportForm host={host} instance={instance} snapshot={snapshot} /> : null;
}

function ExportForm({ host, instance, snapshot }: InstanceProps & { snapshot: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const [format, setFormat] = useState<(typeof FORMATS)[number]>('ova');
  const [source, setSource] = useState(snapshot ?? CURRENT_DISKS);
  const [folder, setFolder] = useState('');
  const [isBusy, setBusy] = useState(false);
  const snapshots = (instance.snapshots ?? []).filter(({ consistency }) => consistency !== undefined);
  const sourceProblem = source === CURRENT_DISKS && !isFullyStopped(instance) ? i18n.t('export.source.running') : undefined;
  const needsFolder = session.platform.downloadExport === undefined;
  const disabledReason = sourceProblem ?? (needsFolder && folder.trim() === '' ? i18n.t('export.folder.none') : undefined);
  const start = async () => {
    setBusy(true);
    try {
      await session.exports.start(host.id, instance, folder.trim(), { format, ...(source !== CURRENT_DISKS && { snapshot: source }) });
    } catch (thrown) {
      setBusy(false);
      showCommandError(session.toasts, thrown);
    }
  };
  return (
    <FormDialog
      title={i18n.t('export.title', { name: instance.spec.name })}
      subtitle={i18n.t('export.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('export.start'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && !isBusy) void start();
      }}
    >
      <Select
        label={i18n.t('export.format')}
        value={format}
        options={FORMATS.map((value) => ({ value, label: i18n.t(`export.format.${value}`) }))}
        onValue={(value) => setFormat(FORMATS.find((known) => known === value) ?? format)}
        hint={i18n.t(`export.format.${format}.line`)}
      />
      <Select
        label={i18n.t('export.source')}
        value={source}
        options={[
          { value: CURRENT_DISKS, label: i18n.t('export.source.current') },
          ...snapshots.map(({ id, name }) => ({ value: id, label: i18n.t('export.source.snapshot', { name }) })),
        ]}
        onValue={setSource}
        problem={sourceProblem}
      />
      {needsFolder && (
        <FileField
          label={i18n.t('export.folder')}
          value={folder}
          placeholder="~/exports"
          onValue={setFolder}
          choose={session.platform.chooseFolder}
          chooseLabel={i18n.t('export.folder.choose')}
        />
      )}
      <Notice tone="warn">{i18n.t('export.secrets')}</Notice>
    </FormDialog>
  );
}

function ExportStatus({ job: { host, name, target, progress, downloads, error } }: { job: ExportJob }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const isSaved = progress.stage === 'saved';
  // Otherwise the task on the host has failed, and only a new export helps.
  const canResume = error !== undefined && (progress.stage === 'downloading' || error.code === 'unreachable' || error.code === 'timed_out');
  const { downloadExport } = session.platform;
  const download = (file: ExportFile) =>
    downloadExport?.({ host, instance: target.instance, export: target.export, file }).catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  const deleteDownloads = () => {
    close();
    session.exports.deleteDownloads(target.instance);
  };
  const discard = () => {
    close();
    session.exports.discard(target.instance);
  };
  return (
    <Dialog
      title={i18n.t('export.title', { name })}
      subtitle={i18n.t(isSaved ? 'export.line' : downloadExport ? 'export.background.web' : 'export.background')}
      closeLabel={i18n.t('dialog.close')}
      onClose={isSaved && !downloads ? discard : close}
      sheet
    >
      <Stack>
        <div role="status">
          <Progress
            text={error ? i18n.t('export.stopped', { name }) : i18n.t(downloads ? 'export.ready' : `export.stage.${progress.stage}`, { folder: target.folder })}
            percent={isSaved || error ? undefined : progress.percent}
            error={error && formatError(error, i18n)}
          />
        </div>
        {isSaved && !downloads && <Log label={i18n.t('export.files')} text={progress.files.join('\n')} />}
        {downloads?.map((file) => (
          <Actions key={file.name}>
            <Button kind="primary" icon="down" onClick={() => void download(file)}>
              {i18n.t('export.download', { name: file.name, size: Math.ceil(file.size_bytes / 2 ** 20) })}
            </Button>
          </Actions>
        ))}
        {progress.caveats.length > 0 && (
          <Section title={i18n.t('export.caveats')}>
            <Stack>
              {progress.caveats.map((caveat) => (
                <p key={caveat}>{i18n.t(`export.caveat.${caveat}`)}</p>
              ))}
            </Stack>
          </Section>
        )}
        <Actions>
          {canResume && (
            <Button kind="primary" onClick={() => session.exports.resume(target.instance)}>
              {i18n.t('export.resume')}
            </Button>
          )}
          <Button onClick={discard}>{i18n.t(isSaved ? 'export.done' : 'export.cancel')}</Button>
          {downloads && <Button onClick={deleteDownloads}>{i18n.t('export.delete')}</Button>}
        </Actions>
      </Stack>
    </Dialog>
  );
}
