import { useState } from 'react';

import type { AfterImport, ApiError } from '../../api/generated/contract';
import { namesTakenForImport, type SourceListing } from '../../domain/vmImport';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Button } from '../../primitives/Button';
import { FormDialog } from '../../primitives/FormDialog';
import { Status } from '../../primitives/Page';
import { Disclosure, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useQuery } from '../../session/useQuery';
import { useSampledPool } from '../../session/useSampledPool';
import { CarryOver } from './CarryOver';
import { checkDraft, createDrafts, hasProblems, toSpec, type ImportDraft } from './draft';
import { DraftFields } from './DraftFields';
import { Fit, fittingHost } from './Fit';
import styles from './Import.module.css';
import { ImportError } from './ImportError';
import { RadioCards } from './RadioCards';
import { listAvailable, useSourceVms } from './useSourceVms';

const AFTER_IMPORT: readonly AfterImport[] = ['test_boot', 'start', 'stay_stopped'];
const PLACEMENT_REFRESH_MS = 3000;

interface ReviewProps {
  /** IDs of VMs of the open source. */
  vms: readonly string[];
  /** Null for automatic placement. */
  host: string | null;
}

/** Reviews the settings of one or more VMs, and starts their imports. */
export function ReviewDialog(props: ReviewProps) {
  const listing = useSession().imports.store((state) => state.listing);
  return listing && <ReviewForm {...props} listing={listing} />;
}

function ReviewForm({ vms, host, listing }: ReviewProps & { listing: SourceListing }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const pool = useSampledPool();
  const takenNames = namesTakenForImport(
    pool,
    session.tasks.store((state) => state.tasks),
  );
  const available = listAvailable(useSourceVms(listing));
  const [drafts, setDrafts] = useState(() =>
    createDrafts(
      available.filter(({ id }) => vms.includes(id)),
      host,
      takenNames,
    ),
  );
  const [then, setThen] = useState<AfterImport>('test_boot');
  const [isBusy, setBusy] = useState(false);
  const [errors, setErrors] = useState<ReadonlyMap<string, ApiError>>(new Map());

  const request = session.imports.placementRequest(
    drafts.map((draft) => ({ id: draft.id, spec: toSpec(draft), host: draft.host })),
    true,
  );
  const placement = useQuery('import_place', { request }, PLACEMENT_REFRESH_MS);
  const hosts = request.hosts.flatMap((id) => pool.hosts.get(id) ?? []);
  const rows = drafts.map((draft, index) => {
    const isNameTaken = !isBusy && (takenNames.has(draft.name) || drafts.some((other) => other !== draft && other.name === draft.name));
    const preview = placement.data?.[index];
    return { draft, preview, problems: checkDraft(draft, isNameTaken), target: fittingHost(preview, draft.host) };
  });
  const invalid = rows.find(({ problems }) => hasProblems(problems));
  const unplaced = rows.find(({ target }) => target === undefined);
  const disabledReason = [
    invalid && i18n.t('import.review.invalid', { name: invalid.draft.vm.name }),
    placement.data === undefined ? i18n.t('drag.asking') : undefined,
    unplaced && i18n.t('import.review.unplaced', { name: unplaced.draft.vm.name }),
  ].find((reason) => reason !== undefined);

  /** Starts the imports. Those that are refused stay in the form, with the cause. */
  const startAll = async () => {
    setBusy(true);
    const imports = rows.map(({ draft, target = '' }) => ({
      host: target,
      id: draft.id,
      request: { source: listing.source, vm: draft.vm.id, spec: { ...toSpec(draft), name: draft.name }, then },
    }));
    const refused = await session.imports.startAll(imports).catch((thrown: unknown) => {
      const { error } = toCommandRefused(thrown, '');
      return new Map(imports.map(({ id }) => [id, error]));
    });

    if (session.view.getState().dialog?.kind !== 'import_review') {
      for (const error of new Set(refused.values())) session.toasts.getState().show({ kind: 'error', error, host: null, requestId: '' });
    }
    const count = rows.length - refused.size;
    if (count > 0) session.toasts.getState().show({ kind: 'said', message: { key: 'import.started', values: { count } } });
    if (refused.size === 0) {
      close();
      return;
    }
    // A request without a response may have started the import, so a second attempt must go to the same host.
    setDrafts(rows.flatMap(({ draft, target = null }) => (refused.has(draft.id) ? [{ ...draft, host: target }] : [])));
    setErrors(refused);
    setBusy(false);
  };
  const change = (changed: ImportDraft) => setDrafts(drafts.map((draft) => (draft.id === changed.id ? changed : draft)));

  const [only] = drafts.length === 1 ? drafts : [];
  return (
    <FormDialog
      title={only ? i18n.t('import.review.title', { name: only.vm.name }) : i18n.t('import.review.submit', { count: drafts.length })}
      subtitle={i18n.t('import.review.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('import.review.submit', { count: drafts.length }), disabledReason: isBusy ? undefined : disabledReason }}
      busyLabel={isBusy ? i18n.t('import.review.busy') : undefined}
      note={placement.error ? <ImportError error={placement.error} /> : <Notice tone="warn">{i18n.t('import.review.duplicate')}</Notice>}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && !isBusy) void startAll();
      }}
    >
      {rows.map(({ draft, preview, problems }) => {
        const error = errors.get(draft.id);
        const fields = <DraftFields draft={draft} problems={problems} hosts={hosts} onChange={change} />;
        return (
          <fieldset key={draft.id} className={styles.draft} data-only={only !== undefined} disabled={isBusy}>
            <legend className={only ? 'visually-hidden' : undefined}>{draft.vm.name}</legend>
            {error && <ImportError error={error} />}
            {only && fields}
            <Fit preview={preview} chosen={draft.host} isDecided />
            {!only && hasProblems(problems) && <Status tone="no">{i18n.t('import.review.invalid', { name: draft.vm.name })}</Status>}
            {!only && (
              <Disclosure title={i18n.t('import.review.settings', { name: draft.name })}>
                <div className={styles.stack}>{fields}</div>
              </Disclosure>
            )}
            <CarryOver vm={draft.vm} spec={toSpec(draft)} revealsLosses={only !== undefined} />
            {!only && (
              <Button small kind="quiet" onClick={() => setDrafts(drafts.filter((other) => other !== draft))}>
                {i18n.t('import.review.skip')}
              </Button>
            )}
          </fieldset>
        );
      })}
      <RadioCards
        label={i18n.t('import.then')}
        columns={1}
        options={AFTER_IMPORT.map((id) => ({ id, label: i18n.t(`import.then.${id}`), hint: i18n.t(`import.then.${id}.line`) }))}
        selected={then}
        onSelect={setThen}
      />
    </FormDialog>
  );
}
