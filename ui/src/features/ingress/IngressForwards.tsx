import type { Instance } from '../../api/generated/contract';
import { listGateways, publicEndpoint, ingressRoutesTo } from '../../domain/ingress';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Card } from '../../primitives/Page';
import { Actions } from '../../primitives/Panel';
import { useSession } from '../../session';
import { desktopOnlyReason } from '../../session/desktopOnly';
import { removeIngressForward } from '../../session/ingress';

/**
 * Lists the public addresses of an instance or service and offers to add one. Renders nothing if the pool has no
 * ingress gateway.
 */
export function IngressForwards({ id }: { id: string }) {
  const session = useSession();
  const i18n = useI18n();
  const gateways = listGateways(session.pool((state) => state.pool));
  if (gateways.length === 0) return null;
  const disabledReason = desktopOnlyReason(session, i18n, 'gateway');
  return (
    <>
      {ingressRoutesTo(gateways, id).map(({ gateway, port: forward }) => (
        <Actions key={`${gateway.machine}:${String(forward.port)}`}>
          <CopyableCode
            inline
            label={i18n.t('ingress.address')}
            text={publicEndpoint(gateway, forward.port)}
            copyLabels={[i18n.t('login.copy'), i18n.t('login.copied')]}
          />
          <Button small kind="quiet" disabledReason={disabledReason} onClick={() => void removeIngressForward(session, gateway.machine, forward.port)}>
            {i18n.t('ingress.remove_forward')}
          </Button>
        </Actions>
      ))}
      <Actions>
        <Button small disabledReason={disabledReason} onClick={() => session.view.getState().openDialog({ kind: 'expose_port', id })}>
          {i18n.t('ingress.expose')}
        </Button>
      </Actions>
    </>
  );
}

/** `IngressForwards` as a card on an instance's page. A gateway can reach only an instance with its own IP address. */
export function InternetAccessSection({ instance }: { instance: Instance }) {
  const i18n = useI18n();
  const hasGateways = useSession().pool((state) => listGateways(state.pool).length > 0);
  if (!hasGateways || instance.address === undefined) return null;
  return (
    <Card padded title={i18n.t('ingress.fact')}>
      <IngressForwards id={instance.id} />
    </Card>
  );
}
