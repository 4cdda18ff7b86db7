import { useState } from 'react';

import { formatTimestamp } from '../../domain/format';
import { listEndpoints } from '../../domain/endpoints';
import type { InstanceRowData } from '../../domain/instanceTable';
import { useI18n } from '../../i18n/useI18n';
import { PrintSheet } from '../../primitives/PrintSheet';
import { useSession } from '../../session';

/** Print-only handout that lists each instance with its address and space for notes. */
export function InstanceHandout({ rows, onDone }: { rows: readonly InstanceRowData[]; onDone: () => void }) {
  const i18n = useI18n();
  const [now] = useState(() => new Date());
  const { pool } = useSession().pool.getState();
  const entries = rows.map((row) => ({ ...row, at: listEndpoints(pool, row.instance, row.host) }));
  return (
    <PrintSheet label={i18n.t('list.print')} onDone={onDone}>
      <h1>{i18n.t('list.region')}</h1>
      <p>{`${i18n.t('map.instances', { count: rows.length })} · ${formatTimestamp(now, new Date(0), i18n.locale)}`}</p>
      <table>
        <thead>
          <tr>
            <th>{i18n.t('list.column.name')}</th>
            <th>{i18n.t('list.sheet.at')}</th>
            <th>{i18n.t('list.column.machine')}</th>
            <th>{i18n.t('list.sheet.notes')}</th>
          </tr>
        </thead>
        <tbody>
          {entries.map(({ id, name, note, host, at: addresses }) => (
            <tr key={id}>
              <th scope="row">
                {note === '' ? name : note}
                {note !== '' && <small>{name}</small>}
              </th>
              <td>
                {host.link.state === 'connected' ? (
                  <>
                    {addresses?.map((address) => <div key={address}>{address}</div>) ?? i18n.t('list.sheet.app')}
                    {addresses?.length === 0 && i18n.t('list.sheet.off')}
                  </>
                ) : (
                  i18n.t('instance.unreached')
                )}
              </td>
              {/* "This computer" would be ambiguous on paper. */}
              <td>{host.address.kind === 'local' ? i18n.t('list.sheet.own', { name: host.name }) : host.name}</td>
              <td />
            </tr>
          ))}
        </tbody>
      </table>
      <p>{i18n.t('list.sheet.migration')}</p>
      {entries.some(({ at: addresses }) => addresses === undefined) && <p>{i18n.t('list.sheet.app.more')}</p>}
    </PrintSheet>
  );
}
