// Asks where a Compose project's directories live, and which of a host's devices it gets.

import type { AppResources, ComposeReview, DeviceRequest, PathLocation, PoolHost } from '../../../api/generated/contract';
import { listMounts, newLocation, withEntry, type MountRow } from '../../../domain/apps';
import { useI18n } from '../../../i18n/useI18n';
import { Field, Select } from '../../../primitives/Field';
import { Disclosure, Section, Stack } from '../../../primitives/Panel';
import styles from './App.module.css';

const LOCATION_KINDS = ['smb', 'nfs', 'shared_folder'] as const;

interface ResourceFieldsProps {
  review: ComposeReview | undefined;
  resources: AppResources;
  /** The hosts that may run the app. */
  hosts: readonly PoolHost[];
  /** What the running app has. Absent for a new one. */
  deployed?: { readonly id: string; readonly review: ComposeReview | undefined; readonly resources: AppResources };
  /** Whether the folders inside the project are worth showing too, as those of a built-in app are. */
  showsAll?: boolean;
  onChange: (resources: AppResources) => void;
}

export function ResourceFields({ review, resources, hosts, deployed, showsAll = false, onChange }: ResourceFieldsProps) {
  const i18n = useI18n();
  if (!review) return null;

  const folders = [...new Set(hosts.flatMap(({ host }) => host?.hardware?.shared_folders ?? []).map(({ name }) => name))].sort();
  const before = deployed?.review ? listMounts(deployed.review, deployed.resources) : [];
  const renderMount = (row: MountRow) => (
    <LocationFields
      key={row.path}
      row={row}
      folders={folders}
      isMoved={before.some(({ path, location }) => path === row.path && location?.kind !== row.location?.kind)}
      onKind={(kind) => onChange({ ...resources, paths: withEntry(resources.paths, row.path, kind && newLocation(kind, Object.values(resources.paths))) })}
      onChange={(location) => onChange({ ...resources, paths: withEntry(resources.paths, row.path, location) })}
    />
  );

  const rows = listMounts(review, resources);
  const outside = rows.filter((row) => showsAll || !row.isInProject);
  const inside = rows.filter((row) => !outside.includes(row));

  return (
    <>
      {outside.length > 0 && (
        <Section title={i18n.t('apps.paths')}>
          <Stack>{outside.map(renderMount)}</Stack>
        </Section>
      )}
      {inside.length > 0 && (
        <Disclosure title={i18n.t('apps.paths.in_project')} startsOpen={before.some((row) => row.isInProject && row.location)}>
          <Stack>{inside.map(renderMount)}</Stack>
        </Disclosure>
      )}
      {review.devices.length > 0 && (
        <Section title={i18n.t('hardware.devices')}>
          <Stack>
            {review.devices.map((path) => (
              <DeviceSelect
                key={path}
                path={path}
                value={resources.devices[path]}
                hosts={hosts}
                deployed={deployed}
                onValue={(device) => onChange({ ...resources, devices: withEntry(resources.devices, path, device) })}
              />
            ))}
          </Stack>
        </Section>
      )}
    </>
  );
}

interface LocationFieldsProps {
  row: MountRow;
  /** The names of the hosts' shared folders. */
  folders: readonly string[];
  /** Whether the running app has its files in another kind of place. */
  isMoved: boolean;
  onKind: (kind: PathLocation['kind'] | undefined) => void;
  onChange: (location: PathLocation) => void;
}

function LocationFields({ row: { source, location }, folders, isMoved, onKind, onChange }: LocationFieldsProps) {
  const i18n = useI18n();
  const hint = i18n.t(`apps.location.${location?.kind ?? 'disk'}.hint`);

  return (
    <div className={styles.location} role="group" aria-label={source}>
      <Select
        label={source}
        value={location?.kind ?? ''}
        options={[
          { value: '', label: i18n.t('apps.location.disk') },
          ...LOCATION_KINDS.map((kind) => ({ value: kind, label: i18n.t(`apps.location.${kind}`) })),
        ]}
        hint={isMoved ? i18n.join(i18n.t('apps.location.moved'), hint) : location && hint}
        onValue={(chosen) => onKind(LOCATION_KINDS.find((kind) => kind === chosen))}
      />
      {location?.kind === 'shared_folder' && <FolderFields location={location} folders={folders} onChange={onChange} />}
      {location && location.kind !== 'shared_folder' && <ShareFields location={location} onChange={onChange} />}
    </div>
  );
}

type Folder = Extract<PathLocation, { kind: 'shared_folder' }>;

function FolderFields({ location, folders, onChange }: Pick<LocationFieldsProps, 'folders' | 'onChange'> & { location: Folder }) {
  const i18n = useI18n();
  const names = [...new Set([location.name, ...folders])];

  return (
    <div className={styles.row}>
      <Select
        label={i18n.t('apps.location.folder')}
        value={location.name}
        options={names.map((name) => ({ value: name, label: name }))}
        problem={folders.length === 0 ? i18n.join(i18n.t('devices.folders.none'), i18n.t('devices.folders.how')) : undefined}
        onValue={(name) => onChange({ ...location, name })}
      />
      <Field label={i18n.t('apps.location.subfolder')} value={location.path} onValue={(path) => onChange({ ...location, path })} />
    </div>
  );
}

function ShareFields({ location, onChange }: Pick<LocationFieldsProps, 'onChange'> & { location: Exclude<PathLocation, Folder> }) {
  const i18n = useI18n();

  return (
    <>
      <div className={styles.row}>
        <Field
          label={i18n.t('storage.form.server')}
          value={location.server}
          placeholder="192.168.1.5"
          onValue={(server) => onChange({ ...location, server: server.trim() })}
        />
        <Field
          label={i18n.t(`storage.form.${location.kind}.share`)}
          value={location.path}
          placeholder={location.kind === 'nfs' ? '/volume1/media' : 'media/films'}
          onValue={(path) => onChange({ ...location, path: path.replaceAll('\\', '/') })}
        />
        <Field label={i18n.t('apps.location.options')} value={location.options} onValue={(options) => onChange({ ...location, options: options.trim() })} />
      </div>
      {location.kind === 'smb' && (
        <div className={styles.row}>
          <Field
            label={i18n.t('storage.form.user')}
            hint={i18n.t('storage.form.smb.user.hint')}
            autoComplete="off"
            value={location.user}
            onValue={(user) => onChange({ ...location, user })}
          />
          <Field
            label={i18n.t('storage.form.password')}
            type="password"
            autoComplete="new-password"
            value={location.password}
            onValue={(password) => onChange({ ...location, password })}
          />
        </div>
      )}
    </>
  );
}

interface DeviceSelectProps extends Pick<ResourceFieldsProps, 'hosts'> {
  path: string;
  value: DeviceRequest | undefined;
  deployed: ResourceFieldsProps['deployed'];
  onValue: (device: DeviceRequest | undefined) => void;
}

const keyOf = (device: DeviceRequest | undefined) => (device ? [device.bus, device.model, device.address].filter(Boolean).join(' ') : '');

/** Asks for a device by its model, so that any host that has one can run the app. */
function DeviceSelect({ path, value, hosts, deployed, onValue }: DeviceSelectProps) {
  const i18n = useI18n();

  const choices = new Map<string, { request: DeviceRequest; label: string }>();
  if (value) choices.set(keyOf(value), { request: value, label: keyOf(value) });
  for (const { bus, model, name, obstacle, used_by: user } of hosts.flatMap(({ host }) => host?.hardware?.devices ?? [])) {
    const isFree = obstacle === null && (user === null || user === deployed?.id);
    if (isFree) choices.set(keyOf({ bus, model }), { request: { bus, model }, label: `${name} (${i18n.t(`devices.bus.${bus}`)} ${model})` });
  }

  const restarts = deployed !== undefined && keyOf(deployed.resources.devices[path]) !== keyOf(value);
  return (
    <Select
      label={path}
      value={keyOf(value)}
      options={[{ value: '', label: i18n.t('apps.device.none') }, ...[...choices].map(([key, { label }]) => ({ value: key, label }))]}
      hint={value && i18n.join(i18n.t('apps.device.hint'), restarts ? i18n.t('apps.device.restarts') : undefined)}
      onValue={(key) => onValue(choices.get(key)?.request)}
    />
  );
}
