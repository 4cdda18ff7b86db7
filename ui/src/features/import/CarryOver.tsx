// What an import keeps of a VM, and what it changes or leaves behind.

import type { ImportNote, InstanceSpec } from '../../api/generated/contract';
import { formatMib } from '../../domain/format';
import type { ImportableVm } from '../../domain/vmImport';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Status, type Tone } from '../../primitives/Page';
import { Disclosure } from '../../primitives/Panel';
import styles from './Import.module.css';

const EFFECT_TONES: Readonly<Record<ImportNote['effect'], Tone>> = { kept: 'ok', changed: 'plain', dropped: 'warn', blocked: 'no', unknown: 'plain' };

/** A summary that opens to the notes and the hardware of `spec`. With `revealsLosses`, it starts open if anything is left behind. */
export function CarryOver({ vm, spec, revealsLosses = false }: { vm: ImportableVm; spec: InstanceSpec; revealsLosses?: boolean }) {
  const i18n = useI18n();
  const differences = vm.notes.filter(({ effect }) => effect !== 'kept');
  return (
    <Disclosure
      title={differences.length === 0 ? i18n.t('import.carry.all') : i18n.t('import.carry.some', { count: differences.length })}
      startsOpen={revealsLosses && differences.some(({ effect }) => effect === 'dropped')}
    >
      <Notes notes={[...differences, ...vm.notes.filter(({ effect }) => effect === 'kept')]} />
      <p className={styles.quiet}>{i18n.t('import.carry.result', { format: i18n.t(`import.format.${vm.format}`) })}</p>
      <ul className={styles.hardware}>
        {describeHardware(spec, i18n).map((line) => (
          <li key={line}>{line}</li>
        ))}
      </ul>
      {vm.data_mib !== null && <p className={styles.quiet}>{i18n.t('import.data', { data: vm.data_mib })}</p>}
    </Disclosure>
  );
}

/** Hosts write the explanations in English. */
export function Notes({ notes }: { notes: readonly ImportNote[] }) {
  const i18n = useI18n();
  if (notes.length === 0) return null;
  return (
    <ul className={styles.notes}>
      {notes.map(({ effect, topic, subject, message }, index) => (
        <li key={index}>
          <Status tone={EFFECT_TONES[effect]}>
            {i18n.t(`import.effect.${effect}`, { part: [i18n.t(`import.topic.${topic}`), subject].filter(Boolean).join(' · ') })}
          </Status>
          <p lang="en">{message}</p>
        </li>
      ))}
    </ul>
  );
}

function describeHardware({ vcpus, memory_mib: memory, disks, networks, hardware = {} }: InstanceSpec, i18n: I18n): readonly string[] {
  const line = (...parts: readonly (string | false | undefined)[]) => parts.filter(Boolean).join(' · ');
  const diskLines = disks.map((disk, index) => {
    const bus = hardware.disks?.[index]?.bus;
    return line(i18n.t('import.disk', { number: index + 1 }), formatMib(disk.size_mib, i18n.locale), bus && i18n.t(`hardware.bus.${bus}`));
  });
  const nicLines = networks.map(({ lan }, index) => {
    const { model, mac, isolated_network: isolated } = hardware.nics?.[index] ?? {};
    const network = i18n.t(lan ? 'import.network.lan' : isolated === undefined ? 'import.network.pool' : 'import.network.isolated');
    return line(
      i18n.t('import.nic', { number: index + 1 }),
      network,
      lan?.vlan !== undefined && `VLAN ${String(lan.vlan)}`,
      isolated,
      model && i18n.t(`hardware.nic_model.${model}`),
      mac,
    );
  });
  return [
    i18n.t('templates.spec', { vcpus, memory }),
    line(i18n.t(`hardware.firmware.${hardware.firmware ?? 'bios'}`), hardware.tpm === true && 'TPM 2.0'),
    ...diskLines,
    ...nicLines,
    ...(hardware.smbios_uuid === undefined ? [] : [line('SMBIOS UUID', hardware.smbios_uuid)]),
  ];
}
