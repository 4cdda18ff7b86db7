import { useState } from 'react';

import type { OidcSettings, UserRole } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Field } from '../../primitives/Field';

/** From lowest to highest. */
const ROLES = ['viewer', 'owner', 'operator', 'admin'] as const satisfies readonly UserRole[];

type GroupRoles = OidcSettings['roles'];

/** A field for each role, with the groups that get it from the identity provider or the directory. */
export function RoleGroupFields({ roles, onChange }: { roles: GroupRoles; onChange: (roles: GroupRoles) => void }) {
  const i18n = useI18n();
  // Semicolons separate the groups, because an LDAP name has commas and spaces.
  const [groups, setGroups] = useState(
    () =>
      new Map(
        ROLES.map((role) => [
          role,
          Object.keys(roles)
            .filter((group) => roles[group] === role)
            .join('; '),
        ]),
      ),
  );
  const changeGroups = (next: typeof groups) => {
    setGroups(next);
    const pairs = [...next].flatMap(([role, text]) => text.split(/[;；]/).map((group) => [group.trim(), role] as const));
    onChange(Object.fromEntries(pairs.filter(([group]) => group !== '')));
  };
  return [...groups]
    .toReversed()
    .map(([role, text]) => (
      <Field
        key={role}
        label={i18n.t(`users.role.${role}`)}
        hint={i18n.t(`users.role.${role}.hint`)}
        value={text}
        onValue={(next) => changeGroups(new Map(groups).set(role, next))}
      />
    ));
}
