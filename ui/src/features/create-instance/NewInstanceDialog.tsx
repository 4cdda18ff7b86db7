// Dialog that creates one or more instances.

import { useEffect, useMemo, useState } from 'react';

import type { InstanceRequest, DefaultLogin, PoolHost, PlacementPreview, Template } from '../../api/generated/contract';
import { ContainerFields } from '../../components/ContainerFields';
import { LanFields } from '../../components/LanFields';
import { RoomInOtherPool } from '../../components/RoomInOtherPool';
import { StorageSelect } from '../../components/StorageSelect';
import { guaranteedMib } from '../../domain/elastic';
import { activeVirtualIp } from '../../domain/virtualIp';
import { BATCH_MAX } from '../../domain/batch';
import { parseNameList, noteForName, numberedNames } from '../../domain/instanceNames';
import { HYPERVISOR_OPTIONS } from '../../domain/hypervisors';
import { compareScores } from '../../domain/placementScore';
import { createHostNamer } from '../../domain/displayNames';
import { listGroups, instanceNamesInUse } from '../../domain/pool';
import { describeAccessMode, ACCESS_MODES, portsLabelKey } from '../../domain/ports';
import { uuidV7 } from '../../domain/uuid';
import { placementFitOf, defaultHostFor, describePlacementResult, formatVerdict, listDataNotes } from '../../domain/placement';
import { useI18n } from '../../i18n/useI18n';
import type { Platform } from '../../platform';
import { Button } from '../../primitives/Button';
import { Checkbox, Select, Field, TextArea } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { DownloadImageButton } from './DownloadImageButton';
import {
  CONTAINER_OPTION,
  LAN_ONLY,
  listAudiences,
  resolveImage,
  usesCloudInit,
  listImageOptions,
  initialForm,
  resolveName,
  parseNumberField,
  namePrefixForImage,
  validateField,
  buildRequest,
  withImage,
  type InstanceForm,
} from './form';
import { GuestOsSection, HardwareRequirements } from './GuestOsSection';
import { NameConflictWarning, NameListField, nameHint } from './InstanceNames';
import styles from './NewInstanceDialog.module.css';
import { BulkPlacementSection, useBatchPreview } from './BulkPlacementSection';
import { SaveTemplateForm } from './SaveTemplateForm';
import { useLivePreview } from './useLivePreview';
import { installOptionsFor } from './userData';

interface NewInstanceDialogProps {
  template: Template | undefined;
  initialImage?: string | undefined;
  initialHost?: string | undefined;
}

/** Equivalent to dragging a template, but with every setting editable. Placement results update as the user types. */
export function NewInstanceDialog({ template, initialImage, initialHost }: NewInstanceDialogProps) {
  const session = useSession();
  const i18n = useI18n();
  const hosts = session.pool((state) => state.pool.hosts);
  const virtualIp = session.pool((state) => activeVirtualIp(state.pool));
  const templates = session.templates((state) => state.templates);
  const images = [
    ...listImageOptions(hosts.values(), templates),
    ...(session.supports('guests') ? [{ ...CONTAINER_OPTION, title: i18n.t('container.option') }] : []),
  ];
  const [form, setForm] = useState(() => initialForm(template, images, initialImage ?? templates[0]?.spec.image));
  const [selectedHostId, setSelectedHostId] = useState(initialHost ?? null);
  const image = images.find(({ name }) => name === form.image);
  const supportsMicrovms = [...hosts.values()].some(({ host }) => host?.engines.includes('microvm'));
  const eligibleHosts = [...hosts.values()].filter(({ id }) => (selectedHostId ?? id) === id);
  const request = buildRequest(form, template, image);
  const preview = usePlacementPreview(request);
  const bestHostId = preview ? defaultHostFor(preview, hosts) : null;
  const [ids] = useState(() => Array.from({ length: BATCH_MAX }, uuidV7));
  const [isAntiAffine, setAntiAffine] = useState(false);
  const prefix = resolveName(form) || (template?.name_prefix ?? namePrefixForImage(resolveImage(form)));
  /** Text of the name list; undefined unless the user has switched to a list. */
  const [listText, setListText] = useState<string | undefined>(undefined);
  // Captured once, so that the displayed names stay stable. If one is taken in the meantime, creation reports it.
  const [usedNames] = useState(() => instanceNamesInUse(session.pool.getState().pool));
  const listEntries = useMemo(() => (listText === undefined ? undefined : parseNameList(listText, prefix, usedNames)), [listText, prefix, usedNames]);
  const requestedCount = listEntries?.length ?? parseNumberField('count', form) ?? 1;
  const exceedsLimit = requestedCount > BATCH_MAX;
  const count = exceedsLimit ? 1 : requestedCount;
  const isBulk = requestedCount > 1 || listEntries !== undefined;
  const names = useMemo(
    () => listEntries?.map(({ name }) => name) ?? (count > 1 ? numberedNames(prefix, count, usedNames) : []),
    [listEntries, count, prefix, usedNames],
  );
  const batch =
    request && isBulk && count > 0 && !exceedsLimit
      ? { ids: ids.slice(0, count), names: [...names], notes: listEntries?.map(noteForName) ?? [], request, apart: isAntiAffine }
      : undefined;
  const batchPreview = useBatchPreview(batch);
  const [isStarting, setStarting] = useState(false);
  const startedCount = session.pool((state) => ids.filter((id) => state.pool.places.has(id)).length);
  const close = useCloseDialog();
  const refusalCount = preview?.verdicts.find((result) => result.machine === selectedHostId)?.refusals.length ?? 0;
  const isLanOnly = form.audience === LAN_ONLY;
  const sharedAddressProblem = isLanOnly && requestedCount > 1 && form.lan.address.trim() !== '' ? i18n.t('lan.address.shared') : undefined;
  const canSubmit = isBulk
    ? batch !== undefined && sharedAddressProblem === undefined && batchPreview?.outcome === 'places'
    : request !== undefined && refusalCount === 0 && (selectedHostId !== null || preview === undefined || bestHostId !== null);

  const hasCloudInit = usesCloudInit(image);
  useEffect(() => {
    if (!hasCloudInit) return;
    const prefillLogin = ({ user, ssh_keys: keys }: DefaultLogin) =>
      setForm((current) => (current.user === '' && current.sshKeys === '' ? { ...current, user, sshKeys: keys.join('\n') } : current));
    // Ignore a failure: the user can still paste keys.
    session.platform.call('default_login_get', {}).then(prefillLogin, () => undefined);
  }, [session, hasCloudInit]);

  const setField = (field: Exclude<keyof InstanceForm, 'container' | 'lan'>) => (value: string) => setForm((current) => ({ ...current, [field]: value }));
  const fieldError = (field: keyof InstanceForm) => {
    const message = validateField(field, form, image);
    return message && i18n.format(message);
  };
  /** Shows how a size was parsed, unless that would only repeat the input. */
  const sizeHint = (field: 'memory' | 'disk') => {
    const size = parseNumberField(field, form);
    if (size === undefined || (size < 1024 && String(size) === form[field])) return undefined;
    return i18n.t(size < 1024 || size % 1024 === 0 ? 'start.size.is' : 'start.size.about', { size });
  };
  const submit = async () => {
    if (!request || !canSubmit || isStarting) return;

    // If automatic placement would pick the same host, send no host, so that it can pick again if a concurrent
    // request takes the capacity.
    const hostId = selectedHostId ?? (bestHostId === preview?.best ? null : bestHostId);
    setStarting(true);
    if (await (batch ? session.instances.createBatch(batch) : session.instances.create(request, hostId))) close();
    setStarting(false);
  };
  const accessMode = ACCESS_MODES.find((option) => option === form.audience) ?? 'me';
  const accessFields = (
    <>
      {!isLanOnly && (
        <Field
          label={i18n.t(portsLabelKey(accessMode))}
          value={form.ports}
          onValue={setField('ports')}
          problem={fieldError('ports')}
          hint={i18n.t(`${portsLabelKey(accessMode)}.hint`)}
        />
      )}
      <Select
        label={i18n.t('start.audience')}
        value={form.audience}
        onValue={setField('audience')}
        options={listAudiences(template?.spec, session.supports('networks')).map((option) => ({ value: option, label: i18n.t(`start.audience.${option}`) }))}
        hint={isLanOnly ? i18n.t('start.audience.lan_only.hint') : i18n.format(describeAccessMode(accessMode, virtualIp))}
      />
      {isLanOnly && (
        <LanFields
          input={form.lan}
          onChange={(changes) => setForm((current) => ({ ...current, lan: { ...current.lan, ...changes } }))}
          addressProblem={sharedAddressProblem}
        />
      )}
    </>
  );
  return (
    <FormDialog
      title={i18n.t('start.title')}
      subtitle={i18n.t(template?.id === '' ? 'start.line.from_file' : 'start.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{
        label: isBulk ? i18n.t('start.bulk.submit', { count: requestedCount }) : i18n.t('start.submit'),
        icon: 'play',
        disabledReason:
          canSubmit || isStarting
            ? undefined
            : !request || exceedsLimit || sharedAddressProblem !== undefined
              ? i18n.t('start.template.not_yet')
              : i18n.t(count === 0 ? 'start.names.none' : isBulk ? 'start.bulk.none' : 'map.auto_place.none', { count }),
      }}
      busyLabel={isStarting ? i18n.t(isBulk ? 'start.bulk.under_way' : 'dialog.working', { done: startedCount, count }) : undefined}
      note={listEntries ? <NameConflictWarning entries={listEntries} /> : !isBulk && request && preview?.best === null && <RoomInOtherPool request={request} />}
      onClose={close}
      onSubmit={() => void submit()}
    >
      <Select
        label={i18n.t('start.image')}
        value={form.image}
        onValue={(name) => setForm((current) => withImage(current, name, images))}
        options={[...images, ...(image ? [] : [{ name: form.image, title: form.image }])].map(({ name, title }) => ({ value: name, label: title }))}
        problem={fieldError('image')}
        hint={form.image === CONTAINER_OPTION.name || images.some((option) => option.is_installer) ? undefined : i18n.t('start.image.hint')}
      />
      {!image && template?.image_origin && form.image === template.spec.image && (
        <DownloadImageButton
          name={form.image}
          title={template.title ?? form.image}
          origin={template.image_origin}
          hosts={[...hosts.values()]}
          selectedHostId={selectedHostId}
        />
      )}
      {form.image === CONTAINER_OPTION.name && (
        <ContainerFields form={form.container} onChange={(container) => setForm((current) => ({ ...current, container }))} />
      )}
      {image?.is_installer && <GuestOsSection form={form} onChange={setForm} />}
      {request && <HardwareRequirements spec={request.spec} hosts={eligibleHosts} />}
      {/* A list of names can grow, and must not push the network access out of view. */}
      {listEntries !== undefined && accessFields}
      {listEntries === undefined ? (
        <div className={styles.named}>
          <Field label={i18n.t('start.name')} value={form.name} onValue={setField('name')} hint={nameHint(form, prefix, names, i18n)} />
          <Field inputMode="numeric" label={i18n.t('start.count')} value={form.count} onValue={setField('count')} problem={fieldError('count')} />
        </div>
      ) : (
        <NameListField text={listText ?? ''} entries={listEntries} onChange={setListText} />
      )}
      <div className={styles.other}>
        <Button kind="quiet" icon={listText === undefined ? 'list' : 'plus'} onClick={() => setListText(listText === undefined ? '' : undefined)}>
          {i18n.t(listText === undefined ? 'start.names.from_list' : 'start.names.from_count')}
        </Button>
      </div>
      {listEntries === undefined && accessFields}
      {!isBulk && (
        <HostPicker hosts={hosts} preview={preview} bestHostId={bestHostId} request={request} selectedHostId={selectedHostId} onSelect={setSelectedHostId} />
      )}
      {hasCloudInit && (
        <Field label={i18n.t('start.user')} value={form.user} onValue={setField('user')} problem={fieldError('user')} hint={i18n.t('start.user.hint')} />
      )}
      {hasCloudInit && form.user !== '' && (
        <TextArea
          label={i18n.t('start.keys')}
          value={form.sshKeys}
          onValue={setField('sshKeys')}
          problem={fieldError('sshKeys')}
          hint={i18n.t('start.keys.hint')}
        />
      )}
      {hasCloudInit && (
        <Select
          label={i18n.t('start.install')}
          value={form.install}
          onValue={setField('install')}
          options={installOptionsFor(form.image).map((install) => ({ value: install, label: i18n.t(`start.install.${install}`) }))}
        />
      )}
      {hasCloudInit && form.install === 'own' && (
        <TextArea
          isCode
          label={i18n.t('start.user_data')}
          value={form.userData}
          onValue={setField('userData')}
          problem={fieldError('userData')}
          hint={i18n.t('start.user_data.hint')}
        />
      )}
      <div className={styles.numbers}>
        <Field inputMode="numeric" label={i18n.t('start.vcpus')} value={form.vcpus} onValue={setField('vcpus')} problem={fieldError('vcpus')} />
        <Field
          inputMode="numeric"
          label={i18n.t('start.memory')}
          value={form.memory}
          onValue={setField('memory')}
          problem={fieldError('memory')}
          hint={sizeHint('memory')}
        />
        <Field
          inputMode="numeric"
          label={i18n.t('start.disk')}
          value={form.disk}
          onValue={setField('disk')}
          problem={fieldError('disk')}
          hint={sizeHint('disk') ?? (image && image.disk_min_mib > 0 ? i18n.t('start.disk.image', { min: image.disk_min_mib }) : i18n.t('start.disk.hint'))}
        />
        <StorageSelect hosts={eligibleHosts} value={form.storage} onValue={setField('storage')} />
        <Field
          inputMode="numeric"
          label={i18n.t('start.disk_speed')}
          value={form.diskSpeed}
          onValue={setField('diskSpeed')}
          problem={fieldError('diskSpeed')}
          hint={i18n.t('start.disk_speed.hint')}
        />
        <Field
          inputMode="numeric"
          label={i18n.t('start.network_speed')}
          value={form.networkSpeed}
          onValue={setField('networkSpeed')}
          problem={fieldError('networkSpeed')}
          hint={i18n.t('start.network_speed.hint')}
        />
        {(supportsMicrovms || form.engine !== 'auto') && (
          <Select
            label={i18n.t('start.engine')}
            value={form.engine}
            onValue={setField('engine')}
            options={HYPERVISOR_OPTIONS.map((hypervisor) => ({ value: hypervisor, label: i18n.t(`start.engine.${hypervisor}`) }))}
          />
        )}
        <Field
          label={i18n.t('instance.group')}
          value={form.group}
          onValue={setField('group')}
          problem={fieldError('group')}
          hint={i18n.t('instance.group.hint')}
          suggestions={listGroups(session.pool.getState().pool)}
        />
      </div>
      <Checkbox
        label={i18n.t(form.group === '' ? 'start.anti_affinity' : 'start.anti_affinity.group')}
        checked={isAntiAffine}
        disabled={!isBulk}
        onCheck={setAntiAffine}
      />
      <SaveTemplateForm request={request} title={template?.title ?? ''} />
      {batch && !isStarting && <BulkPlacementSection batch={batch} batchPreview={batchPreview} preview={preview} />}
    </FormDialog>
  );
}

/** Returns each host's placement result for the request. */
function usePlacementPreview(request: InstanceRequest | undefined): PlacementPreview | undefined {
  return useLivePreview(request, fetchPlacementPreview);
}

const fetchPlacementPreview = (platform: Platform, request: InstanceRequest) => platform.call('placement_preview', { request });

interface HostPickerProps {
  hosts: ReadonlyMap<string, PoolHost>;
  preview: PlacementPreview | undefined;
  /** The host used if the user selects none. */
  bestHostId: string | null;
  request: InstanceRequest | undefined;
  selectedHostId: string | null;
  onSelect: (hostId: string | null) => void;
}

function HostPicker({ hosts, preview, bestHostId, request, selectedHostId, onSelect }: HostPickerProps) {
  const i18n = useI18n();
  const namer = createHostNamer(i18n);
  const getHostTitle = (id: string) => {
    const host = hosts.get(id);
    return host ? namer.title(host) : id;
  };
  const comparison = preview && bestHostId !== null ? compareScores(preview, bestHostId) : undefined;
  const reason = comparison?.kind === 'ahead' ? comparison.reasons[0] : undefined;
  return (
    <fieldset className={styles.machines}>
      <legend>{i18n.t('start.host')}</legend>
      <label className={styles.machine}>
        <input type="radio" name="machine" checked={selectedHostId === null} onChange={() => onSelect(null)} />
        <b>{bestHostId === null ? i18n.t('start.best') : i18n.t('start.best.is', { host: getHostTitle(bestHostId) })}</b>
        {reason !== undefined && <small>{i18n.t(`placement.reason.${reason}`)}</small>}
        {preview && bestHostId !== preview.best && <small>{i18n.t('start.best.not_own')}</small>}
      </label>
      {preview?.verdicts.map((result) => {
        const freeMib = hosts.get(result.machine)?.usage?.memory_free_mib ?? 0;
        const remainingMib = Math.max(0, freeMib - (request ? guaranteedMib(request.spec) : 0));
        const name = getHostTitle(result.machine);
        const host = hosts.get(result.machine);
        const inlineName = host ? namer.within(host) : name;
        return (
          <label key={result.machine} className={styles.machine} data-fit={placementFitOf(result, bestHostId)}>
            <input type="radio" name="machine" checked={selectedHostId === result.machine} onChange={() => onSelect(result.machine)} />
            <b>{name}</b>
            {/* An invalid form has no placement results. */}
            {request && (
              <small>
                {formatVerdict(
                  describePlacementResult(result, bestHostId, inlineName, remainingMib, host),
                  listDataNotes(result, host, request.spec, i18n),
                  i18n,
                )}
              </small>
            )}
          </label>
        );
      })}
    </fieldset>
  );
}
