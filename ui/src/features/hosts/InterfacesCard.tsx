import type { HostLink, PoolHost } from '../../api/generated/contract';
import { canChangeInterfaces } from '../../domain/agentRevision';
import { formatError } from '../../domain/errors';
import { INTERFACE_ACTIONS, listCandidates, minimumChoices } from '../../domain/hostInterfaces';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Item, Items } from '../../primitives/Page';
import { useSession } from '../../session';
import { useQuery } from '../../session/useQuery';

const POLL_INTERVAL_MS = 3_000;

/** A host's own NICs, bonds and bridges. */
export function InterfacesCard({ host }: { host: PoolHost }) {
  const { view } = useSession();
  const i18n = useI18n();
  const isAvailable = host.link.state === 'connected' && canChangeInterfaces(host);
  const { data: links, error } = useQuery('list_host_interfaces', isAvailable ? { host: host.id } : undefined, POLL_INTERVAL_MS);

  const loadingReason = error ? formatError(error, i18n) : i18n.t('sources.loading');
  const unreadReason = links ? undefined : isAvailable ? loadingReason : i18n.t('interfaces.unavailable');

  const buttons = INTERFACE_ACTIONS.map((action) => {
    const isPossible = listCandidates(links ?? [], action).length >= minimumChoices(action);
    return (
      <Button
        key={action}
        small
        disabledReason={unreadReason ?? (isPossible ? undefined : i18n.t(`interfaces.${action}.impossible`))}
        onClick={() => view.getState().openDialog({ kind: 'host_interface', host: host.id, links: links ?? [], action })}
      >
        {i18n.t(`interfaces.${action}.open`)}
      </Button>
    );
  });

  const describe = ({ kind, port_of: master, has_carrier: hasCarrier, addresses }: HostLink) =>
    [
      i18n.t(`interfaces.kind.${kind}`),
      ...(master === null ? [] : [i18n.t('interfaces.port_of', { name: master })]),
      ...(hasCarrier ? [] : [i18n.t('interfaces.no_link')]),
      ...addresses,
    ].join(' · ');

  return (
    <Card title={i18n.t('interfaces.title')} actions={<>{buttons}</>}>
      <Items>
        {!links?.length && (
          <Item icon="dash" title={i18n.t('interfaces.none')}>
            {unreadReason}
          </Item>
        )}
        {links?.map((link) => (
          <Item key={link.name} icon={link.has_carrier ? 'network' : 'dash'} title={link.name}>
            {describe(link)}
          </Item>
        ))}
      </Items>
    </Card>
  );
}
