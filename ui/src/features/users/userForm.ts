// The fields of the user form, and their conversion from and to a user's settings.

import type { Quota, UserRole, UserSpec } from '../../api/generated/contract';
import { endOfDay, toDayInput, withEnd } from '../../domain/users';

/** The limits of a quota, and how many of its units make one unit in the form. Sizes are entered in GiB. */
const QUOTA_SCALES = { instances: 1, vcpus: 1, memory_mib: 1024, disk_mib: 1024, snapshots: 1 } as const satisfies Record<keyof Quota, number>;

export const QUOTA_LIMITS = Object.keys(QUOTA_SCALES) as readonly (keyof Quota)[];

const LIMIT_MAX = 2 ** 32 - 1;

export interface UserForm extends Readonly<Record<keyof Quota, string>> {
  readonly name: string;
  readonly displayName: string;
  readonly role: UserRole;
  readonly className: string;
  readonly endDay: string;
}

export function toUserForm(spec: UserSpec | undefined): UserForm {
  const limits = QUOTA_LIMITS.map((limit) => {
    const amount = spec?.quota[limit];
    return [limit, amount === undefined ? '' : String(amount / QUOTA_SCALES[limit])];
  });
  return {
    ...(Object.fromEntries(limits) as Record<keyof Quota, string>),
    name: spec?.name ?? '',
    displayName: spec?.display_name ?? '',
    role: spec?.role ?? 'owner',
    className: spec?.class ?? '',
    endDay: toDayInput(spec?.ends_at),
  };
}

/** Returns the amount of a limit, undefined for no limit, or null if the text is not an amount. */
export function parseLimit(form: UserForm, limit: keyof Quota): number | undefined | null {
  const text = form[limit].normalize('NFKC').trim();
  if (text === '') return undefined;
  // A comma before three digits may be a thousands separator.
  const pattern = QUOTA_SCALES[limit] === 1 ? /^\d+$/ : /^\d+(\.\d+|,\d\d?)?$/;
  const amount = Math.round(Number(text.replace(',', '.')) * QUOTA_SCALES[limit]);
  return pattern.test(text) && amount <= LIMIT_MAX ? amount : null;
}

/** Converts a valid form. An end on an unchanged day keeps the exact time that `previous` has. */
export function toUserSpec(form: UserForm, previous: UserSpec | undefined): UserSpec {
  const limits = QUOTA_LIMITS.map((limit) => [limit, parseLimit(form, limit)] as const).filter(([, amount]) => typeof amount === 'number');
  const className = form.className.trim();
  const spec = {
    name: form.name,
    display_name: form.displayName.trim(),
    role: form.role,
    quota: Object.fromEntries(limits),
    ...(className !== '' && { class: className }),
  };
  return withEnd(spec, form.endDay === toDayInput(previous?.ends_at) ? previous?.ends_at : endOfDay(form.endDay));
}
