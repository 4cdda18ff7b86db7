import { useState } from 'react';

import type { ApiError, User, UserSpec } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { EndDateField } from '../../components/EndDate';
import { formatError } from '../../domain/errors';
import { isUnusableEndDay, toDayInput, userLabel } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Field, Select } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { showAccessSlips } from '../../session/accessSlips';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useUsers } from '../../session/useUsers';
import { parseLimit, QUOTA_LIMITS, toUserForm, toUserSpec, type UserForm } from './userForm';
import styles from './Users.module.css';

const ROLES = ['owner', 'viewer', 'operator', 'admin'] as const;
const USER_NAME = /^[a-z0-9]{1,32}$/;
const TEXT_CHARS_MAX = 100;

/** Adds a user and shows their link, or edits `user`. */
export function UserDialog({ user }: { user: User | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const now = useNow(60_000);
  const users = useUsers().data?.users ?? [];
  const isSelf = session.signedInUser(({ id }) => id !== undefined && id === user?.id);
  const [form, setForm] = useState(() => toUserForm(user?.spec));
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<ApiError>();
  const change = (fields: Partial<UserForm>) => setForm({ ...form, ...fields });
  const isNameTaken = !user && !isBusy && users.some(({ spec }) => spec.name === form.name);
  const nameProblem = isNameTaken ? i18n.t('users.name.taken') : USER_NAME.test(form.name) ? undefined : i18n.t('users.name.invalid');
  const isEndInvalid = form.endDay !== toDayInput(user?.spec.ends_at) && isUnusableEndDay(form.endDay, now);
  const hasInvalidLimit = QUOTA_LIMITS.some((limit) => parseLimit(form, limit) === null);
  const disabledReason = nameProblem ?? (isEndInvalid ? i18n.t('users.end.past') : hasInvalidLimit ? i18n.t('users.quota.invalid') : undefined);
  const save = async (spec: UserSpec) => {
    setBusy(true);
    try {
      const saved = await session.platform.call('users_save', { request: { users: [spec], update_existing: user !== undefined } });
      if (user) close();
      else showAccessSlips(session.view, saved);
    } catch (thrown) {
      setError(toCommandRefused(thrown, '').error);
      setBusy(false);
    }
  };
  // Viewers and operators create nothing, so a quota would only seem to limit them.
  const hasLimit = (fields: UserForm) => QUOTA_LIMITS.some((limit) => fields[limit] !== '');
  const showsQuota = form.role === 'owner' || form.role === 'admin' || hasLimit(form) || hasLimit(toUserForm(user?.spec));
  const role = ROLES.find((candidate) => candidate === form.role);
  return (
    <EditDialog
      stored={user?.spec}
      readStored={user && (async () => (await session.platform.call('users_list', {})).users.find(({ id }) => id === user.id)?.spec)}
      readEdited={() => toUserSpec(form, user?.spec)}
      title={user ? i18n.t('users.edit.title', { name: userLabel(user) }) : i18n.t('users.add.title')}
      subtitle={i18n.t(user ? 'users.edit.line' : 'users.add.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(user ? 'users.edit.submit' : 'users.add.title'), disabledReason }}
      busyLabel={isBusy ? i18n.t('users.saving') : undefined}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={close}
      onSubmit={(spec: UserSpec) => void save(spec)}
    >
      {!user && (
        <Field
          label={i18n.t('users.name')}
          hint={i18n.t('users.name.hint')}
          problem={form.name === '' ? undefined : nameProblem}
          value={form.name}
          onValue={(name) => change({ name: name.toLowerCase().trim() })}
        />
      )}
      <Field label={i18n.t('users.display_name')} maxLength={TEXT_CHARS_MAX} value={form.displayName} onValue={(displayName) => change({ displayName })} />
      <Select
        label={i18n.t('users.role')}
        hint={isSelf ? i18n.t('users.self.role') : role && i18n.t(`users.role.${role}.hint`)}
        value={form.role}
        options={(role ? ROLES : [form.role, ...ROLES]).map((value) => ({
          value,
          label: i18n.t(`users.role.${value}`),
          disabled: isSelf && value !== form.role,
        }))}
        onValue={(value) => change({ role: ROLES.find((candidate) => candidate === value) ?? form.role })}
      />
      <Field
        label={i18n.t('users.class')}
        hint={i18n.t('users.class.hint')}
        maxLength={TEXT_CHARS_MAX}
        suggestions={[...new Set(users.flatMap(({ spec }) => spec.class ?? []))]}
        value={form.className}
        onValue={(className) => change({ className })}
      />
      <EndDateField day={form.endDay} isInvalid={isEndInvalid} onDay={(endDay) => change({ endDay })} />
      {showsQuota && (
        <fieldset className={styles.quota}>
          <legend>{i18n.t('users.quota')}</legend>
          <p>{i18n.t('users.quota.hint')}</p>
          {QUOTA_LIMITS.map((limit) => (
            <Field
              key={limit}
              label={i18n.t(`users.quota.${limit}`)}
              inputMode="decimal"
              placeholder={i18n.t('users.quota.unlimited')}
              problem={parseLimit(form, limit) === null ? i18n.t('users.quota.invalid') : undefined}
              value={form[limit]}
              onValue={(text) => change({ [limit]: text })}
            />
          ))}
        </fieldset>
      )}
    </EditDialog>
  );
}
