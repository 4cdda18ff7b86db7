import { useState } from 'react';

import type { IngressGateway } from '../../api/generated/contract';
import { listGateways, publicEndpoint } from '../../domain/ingress';
import { findInstance } from '../../domain/pool';
import { listServices, parseBoundedInteger } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Select, Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

const PORT_MAX = 65_535;

/** Dialog that exposes a port of an instance or service to the Internet through an ingress gateway. */
export function ExposePortDialog({ id, suggestedPort }: { id: string; suggestedPort: number | undefined }) {
  const session = useSession();
  const pool = session.pool((state) => state.pool);
  const gateways = listGateways(pool);
  const spec = findInstance(pool, id)?.instance.spec;
  const service = listServices(pool).find((entry) => entry.service.id === id)?.service;
  const name = spec?.name ?? service?.name;
  const [defaultGateway] = gateways;
  if (name === undefined || !defaultGateway) return null;
  const defaultPort = service?.port ?? suggestedPort ?? spec?.ports.find((port) => port.guest !== 22)?.guest ?? 80;
  return <ExposePortForm id={id} name={name} defaultPort={defaultPort} isService={service !== undefined} gateways={gateways} defaultGateway={defaultGateway} />;
}

interface ExposePortFormProps {
  id: string;
  name: string;
  defaultPort: number;
  isService: boolean;
  gateways: readonly IngressGateway[];
  defaultGateway: IngressGateway;
}

function ExposePortForm({ id, name, defaultPort, isService, gateways, defaultGateway }: ExposePortFormProps) {
  const session = useSession();
  const i18n = useI18n();
  const [gatewayId, setGatewayId] = useState(defaultGateway.machine);
  const [publicPortInput, setPublicPortInput] = useState(String(defaultPort));
  const [guestPortInput, setGuestPortInput] = useState(String(defaultPort));
  const { isBusy, close, submit } = useDialogSubmit();
  const gateway = gateways.find(({ machine: agentId }) => agentId === gatewayId) ?? defaultGateway;
  const [publicPort, guestPort] = [parseBoundedInteger(publicPortInput, 1, PORT_MAX), parseBoundedInteger(guestPortInput, 1, PORT_MAX)];
  const rangeError = (value: number | undefined) => (value === undefined ? i18n.t('services.number', { min: 1, max: PORT_MAX }) : undefined);
  const isTaken = gateway.ports.some((forward) => forward.port === publicPort);
  const publicPortError = rangeError(publicPort) ?? (isTaken ? i18n.t('ingress.taken', { port: publicPort ?? 0 }) : undefined);
  const handleSubmit = async (port: number, guest: number) => {
    await submit(session.platform.call('ingress_ports_set', { door: gateway.machine, ports: [...gateway.ports, { port, leads_to: id, guest }] }), {
      key: 'ingress.exposed',
      values: { name, place: publicEndpoint(gateway, port) },
    });
  };
  return (
    <FormDialog
      title={i18n.t('ingress.expose.ask', { name })}
      subtitle={i18n.t('ingress.expose.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('ingress.expose.yes'), disabledReason: publicPortError ?? rangeError(guestPort) }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (publicPort !== undefined && guestPort !== undefined && !isBusy) void handleSubmit(publicPort, guestPort);
      }}
    >
      {gateways.length > 1 && (
        <Select
          label={i18n.t('ingress.gateway')}
          value={gatewayId}
          options={gateways.map((option) => ({ value: option.machine, label: option.name }))}
          onValue={setGatewayId}
        />
      )}
      <Field
        label={i18n.t('ingress.port')}
        value={publicPortInput}
        onValue={setPublicPortInput}
        inputMode="numeric"
        hint={publicPort === undefined ? undefined : i18n.t('ingress.port.hint', { place: publicEndpoint(gateway, publicPort) })}
        problem={publicPortError}
      />
      {!isService && (
        <Field label={i18n.t('ingress.guest')} value={guestPortInput} onValue={setGuestPortInput} inputMode="numeric" problem={rangeError(guestPort)} />
      )}
    </FormDialog>
  );
}
