// The firewall rules of one group at a time, for the Network page.

import { useState } from 'react';

import { formatNameList } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { isFirewallActive, listGroupNames, listUnfilteredMembers, NO_FIREWALL } from '../../domain/firewall';
import type { Pool } from '../../domain/pool';
import { useI18n } from '../../i18n/useI18n';
import { Select } from '../../primitives/Field';
import { Card } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useQuery } from '../../session/useQuery';
import { useReloadAfterDialog } from '../../session/useReloadAfterDialog';
import styles from './Firewall.module.css';
import { RulesCard } from './RulesCard';

const REFRESH_INTERVAL_MS = 10_000;

export function GroupRulesCard({ pool }: { pool: Pool }) {
  const i18n = useI18n();
  const { data, error, reload } = useQuery('group_firewalls_list', {}, REFRESH_INTERVAL_MS);
  useReloadAfterDialog(reload);
  const [selected, setSelected] = useState<string>();
  const title = i18n.t('firewall.groups');
  const rulesOf = (group: string) => data?.find((candidate) => candidate.group === group)?.firewall ?? NO_FIREWALL;
  // Rules outlive a group's last instance, and apply to its next one.
  const names = [...new Set([...listGroupNames(pool), ...(data ?? []).map(({ group }) => group)])].sort();
  const name = selected !== undefined && names.includes(selected) ? selected : names[0];
  const failure = error && <Notice tone="no">{i18n.join(i18n.t('firewall.load_failed'), formatError(error, i18n))}</Notice>;
  if (!data || name === undefined) {
    return (
      <Card title={title} padded>
        {failure ?? <p>{i18n.t(data ? 'firewall.groups.none' : 'firewall.loading')}</p>}
      </Card>
    );
  }
  const firewall = rulesOf(name);
  const options = names.map((value) => ({ value, label: i18n.t('firewall.groups.option', { name: value, count: rulesOf(value).rules.length }) }));
  return (
    <RulesCard title={title} hint={i18n.t('firewall.rules.group.hint')} subject={{ kind: 'group', name }} firewall={firewall} onSaved={reload}>
      <div className={styles.picker}>
        <Select label={i18n.t('firewall.group')} value={name} options={options} onValue={setSelected} />
      </div>
      {failure}
      {isFirewallActive(firewall) &&
        listUnfilteredMembers(pool, name).map(({ hostId, obstacle, instances }) => (
          <Notice key={hostId} tone="no">
            {i18n.join(
              i18n.t('firewall.groups.unfiltered', {
                names: formatNameList(
                  instances.map(({ spec }) => spec.name),
                  i18n,
                ),
              }),
              i18n.format(obstacle),
            )}
          </Notice>
        ))}
    </RulesCard>
  );
}
