// Dialogs that create a load-balanced service from an instance or a template.

import { useState, type ReactNode } from 'react';

import type { InstanceSpec, PoolHost, Template } from '../../api/generated/contract';
import { isContainerImage } from '../../domain/containers';
import { isInstanceName, createHostNamer, templateDisplayTitle } from '../../domain/displayNames';
import { findUsableImage } from '../../domain/images';
import { findInstance } from '../../domain/pool';
import {
  chooseServiceHost,
  SERVICE_TARGET_CPU_PERCENT,
  SERVICE_MEMBER_LIMITS,
  SERVICE_REQUEST_RATE_LIMITS,
  listSites,
  parseBoundedInteger,
} from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Dialog } from '../../primitives/Dialog';
import { Checkbox, Field, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useHealthCheckFields } from './useHealthCheckFields';

const MAX_PORT = 65_535;
/** What becomes of the volumes of a service's containers. The host refuses `none` if there are any. */
const VOLUME_POLICIES = ['none', 'kept', 'disposable'] as const;

/** Derives a member's spec from an instance's, dropping what members cannot share: port forwards, placement and note. */
function toMemberSpec(spec: InstanceSpec): InstanceSpec {
  const member = { ...spec, ports: [] };
  delete member.placement;
  delete member.note;
  delete member.description;
  return member;
}

/** Creates a service whose members use an existing instance's spec. */
export function CreateServiceDialog({ id }: { id: string }) {
  const session = useSession();
  const host = session.pool((state) => findInstance(state.pool, id)?.host);
  const instance = session.pool((state) => findInstance(state.pool, id)?.instance);
  return host && instance ? <CreateServiceForm host={host} spec={instance.spec} isInstance /> : null;
}

/** Creates a service whose members use a template's spec. `hostId` is the preferred host for the request. */
export function CreateServiceFromTemplateDialog({ template, hostId: preferredHostId }: { template: Template; hostId: string }) {
  const host = useSession().pool((state) => state.pool.hosts.get(preferredHostId));
  return host ? <CreateServiceForm host={host} spec={{ ...template.spec, name: template.name_prefix }} isInstance={false} /> : null;
}

/** Creates a service from an instance or template that the user selects in the form. */
export function NewServiceDialog() {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const [selectedId, setSelectedId] = useState<string | undefined>(undefined);
  const pool = session.pool((state) => state.pool);
  const templates = session.templates((state) => state.templates);
  const hosts = [...pool.hosts.values()].filter(({ link, host }) => link.state === 'connected' && host?.door === undefined);
  // An unmodified cloud image serves nothing, so its built-in template is no model for members.
  const fromTemplates = templates
    .filter(({ title, catalogue }) => title !== undefined || catalogue === null)
    .flatMap((template) => {
      const host = hosts.find((candidate) => findUsableImage(candidate, template.spec.image)) ?? hosts[0];
      const label = i18n.t('services.source.template', { name: templateDisplayTitle(template, i18n) });
      return host ? [{ value: template.id, label, host, spec: { ...template.spec, name: template.name_prefix }, isInstance: false }] : [];
    });
  const fromInstances = hosts.flatMap((host) =>
    (pool.instances.get(host.id) ?? [])
      .filter(({ spec, rehearsal }) => spec.placement?.service === undefined && spec.image !== '' && !rehearsal)
      .map(({ id, spec }) => ({ value: id, label: i18n.t('services.source.instance', { name: spec.name }), host, spec, isInstance: true })),
  );
  const sources = [...fromTemplates, ...fromInstances];
  const source = sources.find(({ value }) => value === selectedId) ?? sources[0];
  if (!source) {
    return (
      <Dialog title={i18n.t('services.yes')} closeLabel={i18n.t('dialog.close')} onClose={close}>
        <p>{i18n.t('services.source.none')}</p>
      </Dialog>
    );
  }
  const sourceField = (
    <Select label={i18n.t('services.source')} hint={i18n.t('services.source.hint')} value={source.value} options={sources} onValue={setSelectedId} />
  );
  return <CreateServiceForm host={source.host} spec={source.spec} isInstance={source.isInstance} sourceField={sourceField} />;
}

interface CreateServiceFormProps {
  host: PoolHost;
  spec: InstanceSpec;
  isInstance: boolean;
  sourceField?: ReactNode;
}

function CreateServiceForm({ host: preferredHost, spec, isInstance, sourceField }: CreateServiceFormProps) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool((state) => chooseServiceHost(state.pool.hosts.values(), preferredHost, spec.image));

  // These fields follow the source until the user edits them.
  const guestPort = spec.ports.find(({ guest }) => guest !== 22)?.guest ?? 80;
  const [name = spec.name.replace(/-\d+$/, ''), setName] = useState<string>();
  const [port = String(guestPort < 1024 ? 8000 + guestPort : guestPort), setPort] = useState<string>();
  const [memberPort = String(guestPort), setMemberPort] = useState<string>();

  const [members, setMembers] = useState('2');
  const healthCheck = useHealthCheckFields('/');
  const [chosenVolumePolicy, setVolumePolicy] = useState('none');
  const volumePolicy = isContainerImage(spec.image) ? chosenVolumePolicy : 'none';
  const isStateful = volumePolicy === 'kept';
  const [isAutoscaled, setAutoscaled] = useState(false);
  const [requests, setRequests] = useState('');
  const [isPublic, setPublic] = useState(false);
  const [isSticky, setSticky] = useState(false);
  const [scalesToZero, setScalesToZero] = useState(false);
  const [spreadsAcrossSites, setSpreadsAcrossSites] = useState(false);
  const hasMultipleSites = session.pool((state) => listSites(state.pool).size > 1);
  const [isBusy, setBusy] = useState(false);
  const close = useCloseDialog();
  const count = parseBoundedInteger(members, SERVICE_MEMBER_LIMITS.min, SERVICE_MEMBER_LIMITS.max);
  const requestsPerMember = parseBoundedInteger(requests, SERVICE_REQUEST_RATE_LIMITS.min, SERVICE_REQUEST_RATE_LIMITS.max);
  const isRequestRateValid = !isAutoscaled || requests.trim() === '' || requestsPerMember !== undefined;
  const ports = [parseBoundedInteger(port, 1, MAX_PORT), parseBoundedInteger(memberPort, 1, MAX_PORT)] as const;
  const rangeError = (value: number | undefined, max: number) => (value === undefined ? i18n.t('services.number', { min: 1, max }) : undefined);
  const submit = async (memberCount: number, frontendPort: number, backendPort: number) => {
    setBusy(true);
    const id = crypto.randomUUID();
    try {
      await session.platform.call('service_set', {
        machine: host.id,
        service: id,
        spec: {
          name,
          port: frontendPort,
          ...(isPublic && { public: true }),
          member_port: backendPort,
          ...(healthCheck.path !== null && { check_path: healthCheck.path }),
          ...(isStateful && { keeps_data: true }),
          ...(volumePolicy === 'disposable' && { disposable_volumes: true }),
          ...(isSticky && { sticky: true }),
          ...(spreadsAcrossSites && { sites: { spread: true, nearest_first: !scalesToZero } }),
          scale: {
            members_min: scalesToZero ? 0 : memberCount,
            members_max: isAutoscaled ? Math.min(memberCount * 3, SERVICE_MEMBER_LIMITS.max) : memberCount,
            ...(isAutoscaled && (requestsPerMember === undefined ? { cpu_percent: SERVICE_TARGET_CPU_PERCENT } : { requests_per_s: requestsPerMember })),
          },
          member: toMemberSpec(spec),
        },
      });
      session.services.addPending({ id, name });
      session.toasts.getState().show({ kind: 'said', message: { key: 'services.begun', values: { name } } });
      close();
      session.view.getState().navigate({ page: 'services', id });
    } catch (thrown) {
      setBusy(false);
      showCommandError(session.toasts, thrown);
    }
  };
  const [frontendPort, backendPort] = ports;
  const nameError = isInstanceName(name) ? undefined : i18n.t('error.invalid_name.remedy');
  const requestRateError = isRequestRateValid ? undefined : rangeError(requestsPerMember, SERVICE_REQUEST_RATE_LIMITS.max);
  const portError = rangeError(frontendPort, MAX_PORT) ?? rangeError(backendPort, MAX_PORT);
  const volumeError = isStateful && (isAutoscaled || scalesToZero) ? i18n.t('container.service.volumes.fixed') : undefined;
  const disabledReason = nameError ?? healthCheck.problem ?? rangeError(count, SERVICE_MEMBER_LIMITS.max) ?? portError ?? requestRateError ?? volumeError;
  const canSubmit = disabledReason === undefined && count !== undefined && frontendPort !== undefined && backendPort !== undefined && !isBusy;
  return (
    <FormDialog
      title={sourceField ? i18n.t('services.yes') : i18n.t('services.ask', { name: spec.name })}
      subtitle={isInstance ? i18n.join(i18n.t('services.ask.line'), i18n.t('services.ask.stays', { name: spec.name })) : i18n.t('services.ask.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('services.yes'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (canSubmit) void submit(count, frontendPort, backendPort);
      }}
    >
      {sourceField}
      {!host.host?.links && <Notice tone="warn">{i18n.t('services.ask.alone', { host: createHostNamer(i18n).within(host) })}</Notice>}
      {isInstance && spec.disks.length > 0 && !isContainerImage(spec.image) && <p>{i18n.t('services.ask.disk', { image: spec.image })}</p>}
      <Field label={i18n.t('services.name')} value={name} onValue={setName} problem={nameError} />
      <Field
        label={i18n.t('services.members')}
        value={members}
        onValue={setMembers}
        inputMode="numeric"
        hint={i18n.t('services.members.hint')}
        problem={rangeError(count, SERVICE_MEMBER_LIMITS.max)}
      />
      <Field label={i18n.t('services.port')} value={port} onValue={setPort} inputMode="numeric" problem={rangeError(frontendPort, MAX_PORT)} />
      <Field
        label={i18n.t('services.member_port')}
        value={memberPort}
        onValue={setMemberPort}
        inputMode="numeric"
        problem={rangeError(backendPort, MAX_PORT)}
      />
      {isContainerImage(spec.image) && (
        <Select
          label={i18n.t('container.volumes')}
          hint={i18n.t('container.service.volumes.hint')}
          value={volumePolicy}
          options={VOLUME_POLICIES.map((value) => ({ value, label: i18n.t(`container.service.volumes.${value}`) }))}
          onValue={setVolumePolicy}
        />
      )}
      <Checkbox label={i18n.t('exposure.public')} checked={isPublic} onCheck={setPublic} hint={i18n.t('exposure.public.hint')} />
      {healthCheck.fields}
      <Checkbox label={i18n.t('services.sticky')} checked={isSticky} onCheck={setSticky} hint={i18n.t('services.sticky.hint')} />
      {hasMultipleSites && (
        <Checkbox
          label={i18n.t('services.sites')}
          checked={spreadsAcrossSites}
          onCheck={setSpreadsAcrossSites}
          hint={scalesToZero ? undefined : i18n.t('services.sites.hint')}
        />
      )}
      <Checkbox label={i18n.t('services.autoscaling')} checked={isAutoscaled} onCheck={setAutoscaled} hint={i18n.t('services.autoscaling.hint')} />
      {isAutoscaled && (
        <Field
          label={i18n.t('services.requests')}
          value={requests}
          onValue={setRequests}
          inputMode="numeric"
          hint={i18n.t('services.requests.hint')}
          problem={requestRateError}
        />
      )}
      <Checkbox label={i18n.t('services.scale_to_zero')} checked={scalesToZero} onCheck={setScalesToZero} hint={i18n.t('services.scale_to_zero.hint')} />
    </FormDialog>
  );
}
