import { useState } from 'react';

import { userLabel, type Account } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import { FilterField } from '../../primitives/Filters';
import { Card } from '../../primitives/Page';
import { UserTable } from './UserTable';

/** All users of the pool, with a filter. */
export function UsersCard({ accounts }: { accounts: readonly Account[] }) {
  const i18n = useI18n();
  const [filter, setFilter] = useState('');
  const wanted = filter.trim().toLowerCase();
  const matches = accounts.filter(({ user }) => [userLabel(user), user.spec.name, user.spec.class].some((text) => text?.toLowerCase().includes(wanted)));
  return (
    <Card title={i18n.t('users.all')} actions={<FilterField label={i18n.t('users.filter')} value={filter} onChange={setFilter} />}>
      <UserTable label={i18n.t('users.all')} accounts={matches} empty={i18n.t('users.filter.none')} />
    </Card>
  );
}
