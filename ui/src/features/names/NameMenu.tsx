import { useState } from 'react';

import type { NameStatus } from '../../api/generated/contract';
import { ingressRoutesTo, listGateways } from '../../domain/ingress';
import { POOL_DOMAIN_ID } from '../../domain/names';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { FormDialog } from '../../primitives/FormDialog';
import { MenuButton } from '../../primitives/MenuButton';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { desktopOnlyReason } from '../../session/desktopOnly';
import { showCommandError } from '../../session/instances';
import { openUrl } from '../../session/openPort';
import type { DomainQuery } from '../../session/useDomain';
import { setPublic, unpublishName } from './actions';
import styles from './Names.module.css';

interface NameProps {
  domain: DomainQuery;
  name: NameStatus;
}

export function NameMenu({ domain, name }: NameProps) {
  const session = useSession();
  const i18n = useI18n();
  const [isExposing, setExposing] = useState(false);

  const access = name.is_public
    ? { label: i18n.t('names.unexpose'), run: () => void setPublic(session, domain, name, false) }
    : { label: i18n.t('names.expose'), run: () => setExposing(true) };
  return (
    <span className={styles.row}>
      <Button small aria-label={i18n.t('names.open', { url: name.url })} onClick={() => void openUrl(session, name.url)}>
        {i18n.t('apps.open_page')}
      </Button>
      <MenuButton
        compact
        label={i18n.t('hosts.actions', { name: name.name })}
        actions={[access, { label: i18n.t('names.unpublish'), isDanger: true, separated: true, run: () => void unpublishName(session, domain, name) }]}
      />
      {isExposing && <ExposeNameDialog domain={domain} name={name} onClose={() => setExposing(false)} />}
    </span>
  );
}

/** Opens one name to the Internet, and makes a gateway pass the domain's port on if none does yet. */
function ExposeNameDialog({ domain, name, onClose }: NameProps & { onClose: () => void }) {
  const session = useSession();
  const i18n = useI18n();
  const gateways = listGateways(session.pool((state) => state.pool));
  const port = domain.data?.settings?.port ?? 0;

  const passing = ingressRoutesTo(gateways, POOL_DOMAIN_ID)[0]?.gateway;
  const free = gateways.find(({ ports }) => ports.every((forward) => forward.port !== port));
  const gateway = passing ?? free;
  const gatewayReason = passing ? undefined : free ? desktopOnlyReason(session, i18n, 'gateway') : undefined;

  const expose = async () => {
    onClose();
    if (!passing && free) {
      await session.platform.call('ingress_ports_set', { door: free.machine, ports: [...free.ports, { port, leads_to: POOL_DOMAIN_ID, guest: port }] });
    }
    await setPublic(session, domain, name, true);
  };

  const hostName = new URL(name.url).hostname;
  return (
    <FormDialog
      title={i18n.t('names.expose.ask', { name: hostName })}
      subtitle={i18n.t('names.expose.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('ingress.expose.yes'), disabledReason: gatewayReason }}
      onClose={onClose}
      onSubmit={() => {
        if (gatewayReason === undefined) void expose().catch((thrown: unknown) => showCommandError(session.toasts, thrown));
      }}
    >
      {gateway ? (
        <p>{i18n.t('names.expose.record', { name: hostName, address: gateway.hosts[0] ?? gateway.name })}</p>
      ) : (
        <Notice tone="warn">{i18n.t('names.expose.no_gateway', { port: String(port) })}</Notice>
      )}
    </FormDialog>
  );
}
