// The panel beside the map that holds the VMs of the open import source.

import { useState } from 'react';

import type { ApiError } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import type { SourceListing } from '../../domain/vmImport';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Button } from '../../primitives/Button';
import { Checkbox } from '../../primitives/Field';
import { FilterField } from '../../primitives/Filters';
import { EmptyState } from '../../primitives/Page';
import { Panel } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import type { SourceUpload } from '../../session/imports';
import styles from './Import.module.css';
import { ImportError } from './ImportError';
import { BATCH_SIZE_MAX, listAvailable, useFits, useSourceVms } from './useSourceVms';
import { DRAG_HELP_ID, VmRow } from './VmRow';

/** A longer list gets a filter. */
const UNFILTERED_VMS_MAX = 8;

export function ImportTray() {
  const session = useSession();
  const i18n = useI18n();
  const { upload, listing } = session.imports.store();
  const host = session.pool(({ pool }) => {
    const found = pool.hosts.get(listing?.host ?? upload?.request.host ?? '');
    return found ? createHostNamer(i18n).within(found) : '';
  });
  const { kind = 'upload', server, path } = listing?.source ?? {};
  const origin = [i18n.t(`import.kind.${kind}`, { host: server?.address ?? host }), path].filter(Boolean).join(' · ');
  return (
    <Panel
      region={i18n.t('import.tray')}
      title={i18n.t('import.title')}
      subtitle={(listing ?? upload) && <span className={styles.origin}>{origin}</span>}
      closeLabel={i18n.t('import.close')}
      onClose={session.imports.close}
    >
      <div className={styles.tray}>
        {upload ? <UploadProgress upload={upload} /> : listing ? <VmList key={origin} listing={listing} /> : <ChangeSourceButton />}
      </div>
    </Panel>
  );
}

function ChangeSourceButton() {
  const session = useSession();
  const i18n = useI18n();
  return (
    <Button small onClick={() => session.view.getState().openDialog({ kind: 'import_source' })}>
      {i18n.t('import.source.change')}
    </Button>
  );
}

function UploadProgress({ upload: { request, progress, isRunning, error } }: { upload: SourceUpload }) {
  const { imports } = useSession();
  const i18n = useI18n();
  const { sent_mib: sent = 0, total_mib: total = 0, is_complete: isComplete = false } = progress ?? {};
  const phase = isComplete ? (isRunning ? 'reading' : 'done') : !isRunning ? 'paused' : progress ? 'running' : 'starting';
  return (
    <>
      <Progress
        text={i18n.t(`import.upload.${phase}`, { sent, total })}
        percent={phase === 'reading' || phase === 'starting' ? null : isComplete ? 100 : (100 * sent) / Math.max(1, total)}
      />
      {error && <ImportError error={error} />}
      <div className={styles.buttons}>
        <Button small onClick={() => (isRunning ? imports.pauseUpload() : imports.upload(request))}>
          {i18n.t(isRunning ? 'import.upload.pause' : isComplete ? 'import.scan' : 'import.upload.resume')}
        </Button>
        <Button small onClick={imports.cancelUpload}>
          {i18n.t('import.upload.cancel')}
        </Button>
      </div>
      <p className={styles.quiet}>{i18n.t('import.upload.line')}</p>
    </>
  );
}

function VmList({ listing }: { listing: SourceListing }) {
  const session = useSession();
  const i18n = useI18n();
  const [filter, setFilter] = useState('');
  const [selection, setSelection] = useState<ReadonlySet<string>>(new Set());
  const [refresh, setRefresh] = useState<{ readonly isBusy: boolean; readonly error?: ApiError }>({ isBusy: false });
  const entries = useSourceVms(listing);
  const available = listAvailable(entries);
  const fits = useFits(available);
  const shown = entries.filter(({ vm }) => vm.name.toLowerCase().includes(filter.trim().toLowerCase()));
  const selectable = listAvailable(shown).map(({ id }) => id);
  // A single VM needs no selecting.
  const selected = available.map(({ id }) => id).filter((id) => entries.length === 1 || selection.has(id));
  const select = (ids: readonly string[], isSelected: boolean) =>
    setSelection(new Set(isSelected ? [...selection, ...ids] : [...selection].filter((id) => !ids.includes(id))));
  const reload = () => {
    setRefresh({ isBusy: true });
    session.imports.refresh().then(
      () => setRefresh({ isBusy: false }),
      (thrown: unknown) => setRefresh({ isBusy: false, error: toCommandRefused(thrown, '').error }),
    );
  };
  const error = refresh.error ?? fits.error;
  const disabledReason =
    selected.length === 0
      ? i18n.t('import.selected.none')
      : selected.length > BATCH_SIZE_MAX
        ? i18n.t('import.selected.too_many', { max: BATCH_SIZE_MAX })
        : undefined;
  return (
    <>
      <div className={styles.buttons}>
        {listing.source.kind !== 'upload' && (
          <Button small icon="again" disabledReason={refresh.isBusy ? i18n.t('import.scan.busy') : undefined} onClick={reload}>
            {i18n.t('import.refresh')}
          </Button>
        )}
        <ChangeSourceButton />
      </div>
      {error && <ImportError error={error} />}
      {entries.length === 0 && (
        <EmptyState icon="instance" title={i18n.t('import.empty')}>
          {i18n.t(listing.source.kind === 'files' || listing.source.kind === 'upload' ? 'import.file.hint' : 'import.empty.line')}
        </EmptyState>
      )}
      {available.length > 0 && (
        <p id={DRAG_HELP_ID} className={styles.quiet}>
          {i18n.t('import.help')} <span className="visually-hidden">{i18n.t('import.help.keyboard')}</span>
        </p>
      )}
      {(entries.length > UNFILTERED_VMS_MAX || filter !== '') && <FilterField label={i18n.t('import.filter')} value={filter} onChange={setFilter} />}
      {selectable.length > 1 && (
        <Checkbox
          label={i18n.t('import.select.all')}
          checked={selectable.every((id) => selection.has(id))}
          onCheck={(isSelected) => select(selectable, isSelected)}
        />
      )}
      <ul className={styles.vms}>
        {shown.map((entry) => (
          <VmRow
            key={entry.vm.id}
            entry={entry}
            preview={fits.previews.get(entry.vm.id)}
            isSelected={selected.includes(entry.vm.id)}
            onSelect={(isSelected) => select([entry.vm.id], isSelected)}
          />
        ))}
      </ul>
      {available.length > 0 && (
        <div className={styles.footer}>
          <Button
            kind="primary"
            wide
            disabledReason={disabledReason}
            onClick={() => session.view.getState().openDialog({ kind: 'import_review', vms: selected, host: null })}
          >
            {selected.length === 0 ? i18n.t('import.selected') : i18n.t('import.selected.count', { count: selected.length })}
          </Button>
        </div>
      )}
    </>
  );
}
