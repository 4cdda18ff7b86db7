import { Fragment, useState, type ReactNode } from 'react';

import type { DiskToErase, PhysicalDisk } from '../api/generated/contract';
import { confirmsErasure } from '../domain/physicalDisks';
import { useI18n } from '../i18n/useI18n';
import { CommandRefused } from '../platform';
import { Field } from '../primitives/Field';
import { Notice } from '../primitives/Panel';
import { describeFindings, diskTitle } from './diskLabels';

interface Erasure {
  /** The warnings, and a field for each disk that has data. */
  readonly fields: ReactNode;
  readonly disabledReason: string | undefined;
  /** Passes the disks, with what the user has typed, to the request that erases them. */
  readonly send: <Result>(request: (disks: DiskToErase[]) => Promise<Result>) => Promise<Result>;
}

/** The part of a form in which the user confirms the erasure of `disks`. */
export function useErasure(disks: readonly PhysicalDisk[]): Erasure {
  const i18n = useI18n();
  const [typed, setTyped] = useState<ReadonlyMap<string, string>>(new Map());
  // The host looks more closely before it erases a disk, and may find data on one that it has listed as empty.
  const [foundWithData, setFoundWithData] = useState<readonly string[]>([]);

  const hasData = ({ id, usage }: PhysicalDisk) => usage !== 'empty' || foundWithData.includes(id);
  const typedFor = ({ id }: PhysicalDisk) => typed.get(id) ?? '';
  const unconfirmed = disks.find((disk) => hasData(disk) && !confirmsErasure(disk, typedFor(disk)));

  const send: Erasure['send'] = async (request) => {
    try {
      return await request(disks.map((disk) => ({ id: disk.id, ...(hasData(disk) && { confirmation: typedFor(disk).trim() }) })));
    } catch (thrown) {
      const details = thrown instanceof CommandRefused ? thrown.error.details : {};
      if (details['why'] === 'disk_has_data') setFoundWithData([...foundWithData, String(details['disk'])]);
      throw thrown;
    }
  };

  const fields = disks.map((disk) => {
    const { id, device, serial, signatures, health } = disk;
    const values = { id, device, disk: diskTitle(disk, i18n), signatures: signatures.join(', ') };

    return (
      <Fragment key={id}>
        {health.findings.length > 0 && <Notice tone="warn">{i18n.join(i18n.t('disks.erase.unhealthy', values), describeFindings(disk, i18n))}</Notice>}
        {hasData(disk) && (
          <>
            <Notice tone="no">{i18n.t(signatures.length > 0 ? 'disks.erase.signatures' : 'disks.erase.data', values)}</Notice>
            <Field
              label={i18n.t(id === serial ? 'disks.erase.serial' : 'disks.erase.device', values)}
              hint={i18n.t('disks.erase.hint', values)}
              value={typedFor(disk)}
              onValue={(text) => setTyped(new Map(typed).set(id, text))}
            />
          </>
        )}
      </Fragment>
    );
  });

  return { fields, disabledReason: unconfirmed && i18n.t('disks.erase.hint', { id: unconfirmed.id }), send };
}
