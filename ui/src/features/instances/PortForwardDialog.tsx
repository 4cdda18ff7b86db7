import { useState } from 'react';

import { areForwardsUnfiltered } from '../../domain/agentRevision';
import { formatNameWithNote } from '../../domain/displayNames';
import type { Pool } from '../../domain/pool';
import {
  accessModeOf,
  audienceOfPort,
  editPortsDisabledReason,
  formatPortForward,
  forwardsOf,
  forwardsUpdate,
  TRANSPORTS,
  type Audience,
  type Transport,
} from '../../domain/ports';
import { activeVirtualIp, needsVirtualIp } from '../../domain/virtualIp';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Field, Select } from '../../primitives/Field';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useDialogDraft } from '../../session/useDialogDraft';
import { ChangeDialog } from './ChangeDialog';
import { addPortDisabledReason, formFromPort, portFromForm, validatePort, type PortForm } from './portForm';
import { useInstance } from './useInstance';

/** The instances that can take another port forward, by name. */
function listCandidates(pool: Pool) {
  return [...pool.hosts.values()]
    .flatMap((host) => (pool.instances.get(host.id) ?? []).filter((instance) => !addPortDisabledReason(host, instance)))
    .map(({ id, spec }) => ({ value: id, label: formatNameWithNote(spec) }))
    .sort((a, b) => a.label.localeCompare(b.label, undefined, { numeric: true }));
}

/** Dialog that adds a port forward, or edits the one for port `guest`. Without `id`, it also asks for the instance. */
export function PortForwardDialog({ id, guest, transport: initialTransport }: { id: string | undefined; guest: number | undefined; transport: Transport }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const { draft, saveAndOpen } = useDialogDraft<{ selectedId: string; input: PortForm | undefined }>();
  const [candidates] = useState(() => (id === undefined ? listCandidates(session.pool.getState().pool) : []));
  const [selectedId, setSelectedId] = useState(draft?.selectedId ?? id ?? candidates[0]?.value ?? '');
  const [input, setInput] = useState(draft?.input);
  const [transport, setTransport] = useState(initialTransport);
  const found = useInstance(selectedId);
  const canUseVirtualIp = found?.host.host?.links !== undefined && transport === 'tcp';
  const virtualIp = session.pool(({ pool }) => (canUseVirtualIp ? activeVirtualIp(pool) : undefined));
  const canOfferVirtualIp = session.pool(({ pool }) => canUseVirtualIp && needsVirtualIp(pool));
  const isUnfiltered = session.pool(({ pool }) => found !== undefined && areForwardsUnfiltered(pool.hosts, found.host));
  if (!found) {
    return (
      <Dialog title={i18n.t('port_forward.add.submit')} closeLabel={i18n.t('dialog.close')} onClose={close}>
        <p>{i18n.t(selectedId === '' ? 'port_forward.no_instance' : 'instance.gone')}</p>
      </Dialog>
    );
  }
  const { host, instance } = found;
  const { name } = instance.spec;
  const ports = forwardsOf(instance.spec, transport);
  const edited = ports.find((port) => port.guest === guest);
  const others = ports.filter((port) => port !== edited);
  // An instance with its own LAN address is reachable there on every port, so the host need not expose one.
  const hasLanAddress = accessModeOf(instance.spec) === 'lan';
  const form = input ?? formFromPort(edited);
  const { audience } = form;
  const isOpen = audience !== 'private';
  const port = portFromForm(form, others);
  const isUnchanged = port && edited && formatPortForward(port) === formatPortForward(edited) && audience === audienceOfPort(edited);
  const blocker = edited ? editPortsDisabledReason(host, instance) : addPortDisabledReason(host, instance, transport);
  const bind = (field: 'guest' | 'host') => {
    const message = form[field] === '' ? undefined : validatePort(field, form, others);
    return { value: form[field], problem: message && i18n.format(message), onValue: (value: string) => setInput({ ...form, [field]: value }) };
  };
  const lanHint = virtualIp === undefined ? i18n.t('port_forward.access.lan.hint') : i18n.t('port_forward.access.lan.hint.virtual_ip', { address: virtualIp });
  const accessHints = {
    private: i18n.t('start.audience.me.hint'),
    lan: isUnfiltered ? i18n.t('port_forward.access.lan.hint.unfiltered') : lanHint,
    internet: i18n.t('exposure.public.hint'),
  };
  return (
    <ChangeDialog
      title={id === undefined ? i18n.t('port_forward.add.submit') : i18n.t(edited ? 'port_forward.edit.title' : 'port_forward.add.title', { name })}
      submitLabel={i18n.t(edited ? 'change.save' : 'port_forward.add.submit')}
      instance={instance}
      stored={edited}
      change={port && !isUnchanged ? forwardsUpdate(transport, edited ? ports.with(ports.indexOf(edited), port) : [...ports, port]) : undefined}
      typicalChange={forwardsUpdate(transport, ports)}
      disabledReason={blocker && i18n.format(blocker)}
    >
      {id === undefined && <Select label={i18n.t('instance.region')} value={selectedId} options={candidates} onValue={setSelectedId} />}
      <Field
        inputMode="numeric"
        label={i18n.t('port_forward.guest')}
        {...bind('guest')}
        hint={i18n.t(hasLanAddress ? 'port_forward.guest.hint.lan' : 'port_forward.guest.hint')}
      />
      {guest === undefined && (
        <Select
          label={i18n.t('firewall.protocol')}
          value={transport}
          options={TRANSPORTS.map((value) => ({ value, label: i18n.t(`firewall.protocol.${value}`) }))}
          onValue={(value) => setTransport(value as Transport)}
          hint={transport === 'udp' ? i18n.t('port_forward.protocol.hint') : undefined}
        />
      )}
      <Field inputMode="numeric" label={i18n.t('port_forward.host')} {...bind('host')} hint={i18n.t('port_forward.host.hint')} />
      <Select
        label={i18n.t('port_forward.access')}
        value={audience}
        onValue={(value) => setInput({ ...form, audience: value as Audience })}
        options={[
          { value: 'private', label: i18n.t('start.audience.me') },
          { value: 'lan', label: i18n.t('port_forward.access.lan') },
          { value: 'internet', label: i18n.t('port_forward.access.internet') },
        ]}
        hint={accessHints[audience]}
      />
      {canOfferVirtualIp && isOpen && (
        <Button onClick={() => saveAndOpen({ kind: 'virtual_ip' }, { selectedId, input })}>{i18n.t('virtual_ip.port.keep')}</Button>
      )}
    </ChangeDialog>
  );
}
