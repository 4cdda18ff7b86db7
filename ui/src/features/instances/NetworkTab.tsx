import type { ReactNode } from 'react';

import { Link } from '../../components/Link';
import { hasPoolNic, hasStandardNics } from '../../domain/hardware';
import { namesOf } from '../../domain/names';
import { accessModeOf } from '../../domain/ports';
import { sealedReason } from '../../domain/rehearsal';
import { useI18n } from '../../i18n/useI18n';
import { Card, Columns, Item, Items } from '../../primitives/Page';
import { Facts } from '../../primitives/Panel';
import { useDomain } from '../../session/useDomain';
import { AddressFacts } from './AddressFacts';
import { EditButton } from './EditButton';
import { PortForwardTable } from './PortForwards';
import { SealedAddressFact } from './RehearsalCard';
import type { InstanceProps } from './useInstance';

/** An instance's port forwards and addresses, and who can reach it. */
export function NetworkTab({ host, instance, publishing }: InstanceProps & { publishing: ReactNode }) {
  const i18n = useI18n();
  const { rehearsal } = instance;
  const hasAddress = rehearsal !== undefined || instance.address !== undefined || accessModeOf(instance.spec) === 'lan';
  return (
    <>
      <PortForwardTable host={host} instance={instance} />
      <Columns
        equal
        main={
          <>
            <Card title={i18n.t('instance.addresses')} padded>
              {hasAddress ? (
                <Facts>{rehearsal ? <SealedAddressFact copy={rehearsal} /> : <AddressFacts host={host} instance={instance} />}</Facts>
              ) : (
                <p>{i18n.t(!hasPoolNic(instance.spec) ? 'instance.addresses.isolated' : instance.engine ? 'instance.addresses.none' : 'instance.lan.off')}</p>
              )}
            </Card>
            {publishing}
          </>
        }
        aside={<AccessCard host={host} instance={instance} />}
      />
    </>
  );
}

function AccessCard({ host, instance }: InstanceProps) {
  const i18n = useI18n();
  const { id, spec } = instance;
  const sealed = sealedReason(instance);
  const vlan = spec.networks.find(({ lan }) => lan !== undefined)?.lan?.vlan;
  const group = spec.placement?.group;
  const hasName = namesOf(useDomain()?.data, id).length > 0;
  const [accessTitle, groupTitle] = [i18n.t('instance.lan_access'), i18n.t('instance.firewall_group')];
  return (
    <Card title={i18n.t('instance.access')}>
      <Items>
        <Item
          icon="network"
          title={accessTitle}
          trailing={<EditButton host={host} subject={accessTitle} dialog={{ kind: 'edit_instance', id, subject: 'access' }} disabledReason={sealed} />}
        >
          <p>{i18n.t(sealed ? 'rehearsal.card.line' : `start.audience.${accessModeOf(spec)}`)}</p>
          {[...spec.ports, ...(spec.udp_ports ?? [])].some((port) => port.public === true) && <p>{i18n.t('port_forward.has_public')}</p>}
          {hasName && <p>{i18n.t('names.bypasses_access')}</p>}
          {hasStandardNics(spec) ? (
            vlan !== undefined && <p>{i18n.t('instance.vlan', { vlan })}</p>
          ) : (
            <Link to={{ page: 'instance', id, tab: 'hardware' }}>{i18n.t('instance.nics', { count: spec.networks.length })}</Link>
          )}
        </Item>
        <Item
          icon="shield"
          title={groupTitle}
          trailing={
            <EditButton
              host={host}
              subject={groupTitle}
              dialog={{ kind: 'edit_instance', id, subject: 'group' }}
              disabledReason={spec.placement?.service === undefined ? sealed : { key: 'instance.firewall_group.member' }}
            />
          }
        >
          {group == null ? i18n.t('instance.none') : i18n.t('instance.firewall_group.line', { group })}
        </Item>
      </Items>
    </Card>
  );
}
