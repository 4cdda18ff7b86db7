import { formatPort, forwardsOf, forwardsUpdate, SSH_PORT, type Transport } from '../../domain/ports';
import { useI18n } from '../../i18n/useI18n';
import { ChangeDialog } from './ChangeDialog';
import { useInstance } from './useInstance';

/** Confirms the removal of the port forward for port `guest`. */
export function RemovePortForwardDialog({ id, guest, transport }: { id: string; guest: number; transport: Transport }) {
  const i18n = useI18n();
  const instance = useInstance(id)?.instance;
  if (!instance) return null;
  const change = forwardsUpdate(
    transport,
    forwardsOf(instance.spec, transport).filter((port) => port.guest !== guest),
  );
  return (
    <ChangeDialog
      title={i18n.t('port_forward.remove.title', { guest: formatPort(guest, transport), name: instance.spec.name })}
      submitLabel={i18n.t('port_forward.remove.submit')}
      isDanger
      instance={instance}
      stored={forwardsOf(instance.spec, transport).find((port) => port.guest === guest)}
      change={change}
      typicalChange={change}
    >
      <p>{i18n.t(guest === SSH_PORT && transport === 'tcp' ? 'port_forward.remove.ssh' : 'port_forward.remove.line')}</p>
    </ChangeDialog>
  );
}
