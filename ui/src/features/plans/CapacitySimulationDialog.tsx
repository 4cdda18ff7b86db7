import { useState } from 'react';

import { createHostNamer } from '../../domain/displayNames';
import { whatIfRequest, INITIAL_WHAT_IF_FORM, validateWhatIfField, type WhatIfForm } from '../../domain/whatIf';
import { useI18n } from '../../i18n/useI18n';
import { Select, Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import styles from './CapacitySimulationDialog.module.css';

/** Dialog that simulates a change to the pool: a failed or removed host, additional hosts, or a different CPU load. */
export function CapacitySimulationDialog() {
  const session = useSession();
  const i18n = useI18n();
  const [form, setForm] = useState(INITIAL_WHAT_IF_FORM);
  const hostIds = session.pool((state) => state.pool.order);
  const hosts = session.pool((state) => state.pool.hosts);
  const close = useCloseDialog();
  const setField = (field: keyof WhatIfForm) => (value: string) => setForm((current) => ({ ...current, [field]: value }));
  const request = whatIfRequest(form);
  const namer = createHostNamer(i18n);
  const hostOptions = [
    { value: '', label: i18n.t('what_if.none') },
    ...hostIds.flatMap((id) => {
      const host = hosts.get(id);
      return host ? [{ value: id, label: namer.title(host) }] : [];
    }),
  ];
  const fieldError = (field: 'count' | 'percent') => {
    const message = validateWhatIfField(field, form);
    return message && i18n.format(message);
  };
  const submit = () => {
    if (!request) return;
    close();
    void session.plans.generate(request);
  };
  return (
    <FormDialog
      title={i18n.t('what_if.title')}
      subtitle={i18n.t('what_if.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('what_if.submit'), disabledReason: request ? undefined : i18n.t('what_if.nothing') }}
      onClose={close}
      onSubmit={submit}
    >
      <Select label={i18n.t('what_if.fails')} value={form.fails} onValue={setField('fails')} options={hostOptions} />
      {form.fails === '' && (
        <>
          <Select label={i18n.t('what_if.without')} value={form.without} onValue={setField('without')} options={hostOptions} />
          <div className={styles.more}>
            <Select label={i18n.t('what_if.like')} value={form.like} onValue={setField('like')} options={hostOptions} />
            <Field inputMode="numeric" label={i18n.t('what_if.count')} value={form.count} onValue={setField('count')} problem={fieldError('count')} />
          </div>
          <Field
            inputMode="numeric"
            label={i18n.t('what_if.percent')}
            value={form.percent}
            onValue={setField('percent')}
            problem={fieldError('percent')}
            hint={i18n.t('what_if.percent.hint')}
          />
        </>
      )}
    </FormDialog>
  );
}
