// The switch that publishes an instance, a service or the web console under the pool's domain.

import { useState } from 'react';

import type { Instance, NameTarget } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { isLabel, isNameFree, isTlsPort, listWebPorts, namesOf, toLabel } from '../../domain/names';
import { sealedReason } from '../../domain/rehearsal';
import { listServices } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Card } from '../../primitives/Page';
import { Stack } from '../../primitives/Panel';
import { Switch } from '../../primitives/Switch';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useDomain, type DomainQuery } from '../../session/useDomain';
import { publishName, unpublishName } from './actions';
import { NameMenu } from './NameMenu';
import styles from './Names.module.css';
import { NameAudience, NameState } from './NameState';
import { PublishDialog } from './PublishDialog';

const HTTP_PORT = 80;

export function InstanceNamesCard({ instance }: { instance: Instance }) {
  const i18n = useI18n();
  const domain = useDomain();
  if (!domain?.data) return null;

  const sealed = sealedReason(instance);
  if (sealed) {
    return (
      <Card padded title={i18n.t('names.card')}>
        <p>{i18n.format(sealed)}</p>
      </Card>
    );
  }

  const { id, spec } = instance;
  const ports = listWebPorts(spec);
  const [port = HTTP_PORT] = ports;
  const target = { kind: 'instance', id, port, uses_tls: isTlsPort(port) } as const;
  return (
    <Card padded title={i18n.t('names.card')}>
      {domain.data.settings ? (
        <NameSwitch domain={domain} label={toLabel(spec.name)} target={target} ports={ports} />
      ) : (
        <Link to={{ page: 'network' }}>{i18n.t('names.needs_domain')}</Link>
      )}
    </Card>
  );
}

export function ServiceNames({ id }: { id: string }) {
  const domain = useDomain();
  const name = useSession().pool(({ pool }) => listServices(pool).find(({ service }) => service.id === id && service.is_http)?.service.name);
  if (!domain || name === undefined) return null;

  return <NameSwitch domain={domain} label={toLabel(name)} target={{ kind: 'service', id }} />;
}

interface NameSwitchProps {
  domain: DomainQuery;
  /** The name to suggest. */
  label: string;
  target: NameTarget;
  /** The ports of an instance that may serve pages. */
  ports?: readonly number[];
}

/** Publishes with one click if the name is free and the port is certain, and asks otherwise. */
export function NameSwitch({ domain, label, target, ports = [] }: NameSwitchProps) {
  const session = useSession();
  const i18n = useI18n();
  const [isAsking, setAsking] = useState(false);
  const isFree = session.pool(({ pool }) => domain.data !== undefined && isLabel(label) && isNameFree(domain.data, pool, label));
  const settings = domain.data?.settings;
  if (!settings) return null;

  const isConsole = target.kind === 'web_console';
  const names = namesOf(domain.data, 'id' in target ? target.id : undefined);
  const isCertain = target.kind !== 'instance' || ports.length === 1;

  const toggle = (isOn: boolean) => {
    if (!isOn) for (const name of names) void unpublishName(session, domain, name);
    else if (isFree && isCertain) void publishName(session, domain, label, target).catch((thrown: unknown) => showCommandError(session.toasts, thrown));
    else setAsking(true);
  };

  return (
    <Stack>
      <div className={styles.row}>
        <Switch
          label={i18n.t(isConsole ? 'names.publish.console' : 'names.publish')}
          title={i18n.t('names.publish.line')}
          checked={names.length > 0}
          onChange={toggle}
        />
        {(!isConsole || names.length === 0) && (
          <Button small kind="quiet" onClick={() => setAsking(true)}>
            {i18n.t(names.length > 0 ? 'names.add' : 'names.choose')}
          </Button>
        )}
      </div>
      {!isConsole &&
        names.map((name) => (
          <div key={name.name} className={styles.row}>
            <CopyableCode inline label={i18n.t('names.column.url')} text={name.url} copyLabels={[i18n.t('login.copy'), i18n.t('login.copied')]} />
            <NameAudience name={name} />
            <NameState name={name} />
            <NameMenu domain={domain} name={name} />
          </div>
        ))}
      {isAsking && (
        <PublishDialog
          domain={domain}
          settings={settings}
          suggestedLabel={isFree ? label : ''}
          suggestedTarget={target}
          ports={ports}
          onClose={() => setAsking(false)}
        />
      )}
    </Stack>
  );
}
