import type { Exposure } from '../../domain/exposure';
import { listGateways } from '../../domain/ingress';
import { editPortsDisabledReason } from '../../domain/ports';
import { useI18n } from '../../i18n/useI18n';
import { MenuButton, type MenuAction } from '../../primitives/MenuButton';
import { useSession } from '../../session';
import { desktopOnlyReason } from '../../session/desktopOnly';
import { removeIngressForward } from '../../session/ingress';
import { toggleServiceAccess } from '../../session/serviceAccess';

/** The actions for one row of the exposure table. */
export function ExposureMenu({ exposure }: { exposure: Exposure }) {
  const session = useSession();
  const i18n = useI18n();
  const hasGateway = session.pool(({ pool }) => listGateways(pool).length > 0);
  const { openDialog } = session.view.getState();
  const desktopReason = desktopOnlyReason(session, i18n, 'gateway');
  const noGatewayReason = i18n.t(exposure.kind === 'load_balancer' ? 'ingress.blocked.no_gateway' : 'ingress.blocked.no_gateway.forward');
  const expose = (id: string, hasAddress: boolean, port?: number): MenuAction => ({
    label: i18n.t('ingress.expose'),
    disabledReason: !hasGateway ? noGatewayReason : hasAddress ? desktopReason : i18n.t('ingress.blocked.no_address'),
    run: () => openDialog({ kind: 'expose_port', id, ...(port !== undefined && { port }) }),
  });
  const listActions = (): readonly MenuAction[] => {
    if (exposure.kind === 'load_balancer') {
      const label = i18n.t(exposure.service.public === true ? 'services.public.disable' : 'services.public.enable');
      return [{ label, run: () => toggleServiceAccess(session, exposure) }, expose(exposure.service.id, true)];
    }
    if (exposure.kind === 'ingress') {
      return [
        {
          label: i18n.t('ingress.remove_forward'),
          disabledReason: desktopReason,
          isDanger: true,
          run: () => void removeIngressForward(session, exposure.gateway.machine, exposure.publicPort),
        },
      ];
    }
    const { host, instance } = exposure;
    const { id } = instance;
    const disabledReason = host.link.state === 'connected' ? undefined : i18n.t('blocked.link');
    if (exposure.kind === 'bridged')
      return [{ label: i18n.t('exposure.edit.access'), disabledReason, run: () => openDialog({ kind: 'edit_instance', id, subject: 'access' }) }];
    const { guestPort: guest, transport } = exposure;
    const portBlocker = editPortsDisabledReason(host, instance);
    const portReason = portBlocker && i18n.format(portBlocker);
    return [
      { label: i18n.t('port_forward.edit'), disabledReason: portReason, run: () => openDialog({ kind: 'port_forward', id, guest, transport }) },
      { ...expose(id, instance.address !== undefined, guest), ...(transport === 'udp' && { disabledReason: i18n.t('port_forward.udp.no_ingress') }) },
      {
        label: i18n.t('port_forward.remove'),
        disabledReason: portReason,
        isDanger: true,
        separated: true,
        run: () => openDialog({ kind: 'remove_port_forward', id, guest, transport }),
      },
    ];
  };
  const name = [exposure.target?.name, exposure.endpoint].filter(Boolean).join(' ');
  return <MenuButton compact label={i18n.t('hosts.actions', { name })} actions={listActions()} />;
}
