import type { NamedLanNetwork, PoolHost } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { formatList } from '../../domain/format';
import type { Pool } from '../../domain/pool';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { ConfirmButton } from '../../primitives/ConfirmButton';
import { Card, Item, Items } from '../../primitives/Page';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useQuery } from '../../session/useQuery';
import { useReloadAfterDialog } from '../../session/useReloadAfterDialog';
import { findLanEntryHost, listLanHosts } from './lanHosts';
import styles from './Network.module.css';

/** The pool's named LAN networks, and which hosts have them. */
export function LanNetworksCard({ pool }: { pool: Pool }) {
  const { platform, toasts, view } = useSession();
  const i18n = useI18n();
  const entry = findLanEntryHost(pool.hosts.values());
  const { data: networks, error, reload } = useQuery('list_lan_networks', entry && { host: entry.id });
  useReloadAfterDialog(reload, 'lan_network');

  const loadingReason = error ? formatError(error, i18n) : i18n.t('sources.loading');
  const unreadReason = networks ? undefined : entry ? loadingReason : i18n.t('lan.networks.no_host');
  const edit = (stored: NamedLanNetwork | undefined) =>
    view.getState().openDialog({ kind: 'lan_network', stored, takenNames: (networks ?? []).map(({ name }) => name) });
  const remove = (name: string) =>
    void platform
      .call('remove_lan_network', { host: entry?.id ?? '', name })
      .catch((thrown: unknown) => showCommandError(toasts, thrown))
      .finally(reload);

  const addButton = (
    <Button small disabledReason={unreadReason} onClick={() => edit(undefined)}>
      {i18n.t('lan.networks.add')}
    </Button>
  );

  return (
    <Card title={i18n.t('lan.networks')} actions={addButton}>
      <Items>
        {!networks?.length && (
          <Item icon="dash" title={i18n.t('lan.networks.none')}>
            {unreadReason ?? i18n.t('lan.networks.line')}
          </Item>
        )}
        {networks?.map((network) => (
          <NetworkItem
            key={network.name}
            network={network}
            hosts={listLanHosts(pool.hosts.values(), entry)}
            onEdit={() => edit(network)}
            onRemove={() => remove(network.name)}
          />
        ))}
      </Items>
    </Card>
  );
}

interface NetworkItemProps {
  network: NamedLanNetwork;
  hosts: readonly PoolHost[];
  onEdit: () => void;
  onRemove: () => void;
}

function NetworkItem({ network: { name, settings }, hosts, onEdit, onRemove }: NetworkItemProps) {
  const i18n = useI18n();
  const namer = createHostNamer(i18n);
  const interfaceOn = ({ host }: PoolHost) => host?.hardware?.lan_networks?.find((network) => network.name === name)?.interface;

  const present = hosts.flatMap((host) => {
    const found = interfaceOn(host);
    return found === undefined ? [] : [i18n.t('lan.networks.interface_on', { name: found, host: namer.within(host) })];
  });
  const lacking = hosts.filter((host) => interfaceOn(host) === undefined).map(namer.within);

  const actions = (
    <div className={styles.rowActions}>
      <Button small aria-label={i18n.t('sources.edit.label', { name })} onClick={onEdit}>
        {i18n.t('sources.edit')}
      </Button>
      <ConfirmButton
        label={i18n.t('sources.remove')}
        confirmLabel={i18n.t('sources.remove.sure')}
        description={i18n.t('sources.remove.label', { name })}
        onConfirm={onRemove}
      />
    </div>
  );

  return (
    <Item
      icon={lacking.length > 0 ? 'warning' : 'network'}
      tone={lacking.length > 0 ? 'warn' : 'plain'}
      title={settings.vlan === undefined ? name : i18n.t('lan.networks.with_vlan', { name, vlan: settings.vlan })}
      trailing={actions}
    >
      {present.length > 0 && <p>{formatList(present, i18n.locale)}</p>}
      {lacking.length > 0 && <p>{i18n.t('lan.networks.lacking', { hosts: formatList(lacking, i18n.locale) })}</p>}
    </Item>
  );
}
