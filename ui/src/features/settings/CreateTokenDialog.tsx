import { useState } from 'react';

import type { ApiError, CreatedToken, TokenRight } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Field, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';

/** Permission levels (read, power, write). Each includes the previous ones. */
const LEVELS = ['look', 'switch', 'change'] as const satisfies readonly TokenRight[];

const DAY_MS = 24 * 60 * 60 * 1000;
const NEVER = '0';
const EXPIRY_DAYS = ['30', '90', '365', NEVER] as const;

/** Form for a new API token. */
export function CreateTokenDialog({ onCreated, onClose }: { onCreated: (created: CreatedToken) => void; onClose: () => void }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const [name, setName] = useState('');
  const [group, setGroup] = useState('');
  const [level, setLevel] = useState<string>('look');
  const [expiryDays, setExpiryDays] = useState<string>('90');
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<ApiError | undefined>(undefined);
  const create = async () => {
    setBusy(true);
    setError(undefined);
    const token = {
      name: name.trim(),
      rights: LEVELS.slice(0, LEVELS.findIndex((candidate) => candidate === level) + 1),
      groups: group.trim() === '' ? [] : [group.trim()],
      ...(expiryDays !== NEVER && { ends_at: new Date(Date.now() + Number(expiryDays) * DAY_MS).toISOString() }),
    };
    try {
      onCreated(await platform.call('token_create', { token }));
      onClose();
    } catch (thrown) {
      setError(toCommandRefused(thrown, '').error);
      setBusy(false);
    }
  };
  const disabledReason = isBusy ? i18n.t('tokens.busy') : name.trim() === '' ? i18n.t('tokens.name.missing') : undefined;
  return (
    <FormDialog
      title={i18n.t('tokens.make')}
      subtitle={i18n.t('tokens.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('tokens.make'), disabledReason }}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => {
        if (disabledReason === undefined) void create();
      }}
    >
      <Field label={i18n.t('tokens.name')} hint={i18n.t('tokens.name.hint')} value={name} onValue={setName} />
      <Select
        label={i18n.t('tokens.rights')}
        value={level}
        options={LEVELS.map((value) => ({ value, label: i18n.t(`tokens.rights.${value}`) }))}
        onValue={setLevel}
      />
      <Field label={i18n.t('tokens.group')} hint={i18n.t('tokens.group.hint')} value={group} onValue={setGroup} />
      <Select
        label={i18n.t('tokens.ends')}
        value={expiryDays}
        options={EXPIRY_DAYS.map((value) => ({
          value,
          label: value === NEVER ? i18n.t('tokens.ends.never') : i18n.t('tokens.ends.days', { count: Number(value) }),
        }))}
        onValue={setExpiryDays}
      />
    </FormDialog>
  );
}
