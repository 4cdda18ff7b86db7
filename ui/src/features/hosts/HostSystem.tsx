import { useState, type ReactNode } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { formatSshTarget } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import { Card, Columns } from '../../primitives/Page';
import { Fact, Facts } from '../../primitives/Panel';
import { tooltipProps } from '../../primitives/Tooltip';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { CapabilitiesCard } from './CapabilitiesCard';
import styles from './Host.module.css';
import { useHostActions } from './useHostActions';

/** The System tab of a host. The capabilities of a disconnected host are unknown. */
export function HostSystem({ host, ups }: { host: PoolHost; ups: ReactNode }) {
  const main = (
    <>
      <DetailsCard host={host} />
      {ups}
    </>
  );
  return <Columns equal main={main} aside={host.host && host.link.state === 'connected' && <CapabilitiesCard capabilities={host.host.capabilities} />} />;
}

function DetailsCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const { upgrade } = useHostActions(host);
  const { host: info, address, images } = host;
  return (
    <Card padded title={i18n.t('host.facts')}>
      <Facts>
        <Fact name={i18n.t('host.address')}>
          {address.kind !== 'ssh' ? i18n.t(`host.address.${address.kind}`) : i18n.t('host.address.ssh', { target: formatSshTarget(address) })}
        </Fact>
        {info && (
          <>
            {info.pool && host.link.state === 'connected' && <SiteFact hostId={host.id} site={info.pool.site ?? ''} delayMs={host.delay_ms} />}
            <Fact name={i18n.t('host.os')} note={info.hostname}>
              {info.os}
            </Fact>
            <Fact name={i18n.t('host.kernel')}>{`${info.kernel} · ${info.arch}`}</Fact>
            <Fact name={i18n.t('host.cpu')} note={info.cpu_model}>
              {i18n.t('host.threads', { count: info.threads })}
            </Fact>
            <Fact name={i18n.t('host.agent')}>
              <div>{`host-runner ${info.agent_version}`}</div>
              {upgrade.disabledReason === undefined && (
                <Button small onClick={upgrade.run}>
                  {i18n.t('install.upgrade', { version: session.version })}
                </Button>
              )}
            </Fact>
          </>
        )}
        {images.length > 0 && (
          <Fact name={i18n.t('host.images')}>
            {images.map((image) => (
              <div key={image.name} {...tooltipProps(image.summary)}>
                {image.title}{' '}
                {image.state === 'corrupt' && (
                  <Badge tone="no" {...(image.problem === null ? {} : { title: image.problem })}>
                    {i18n.t('host.image.corrupt')}
                  </Badge>
                )}
              </div>
            ))}
          </Fact>
        )}
      </Facts>
    </Card>
  );
}

/** Editable site of a host. The pool stores it, so every desktop app sees the same value. */
function SiteFact({ hostId, site, delayMs }: { hostId: string; site: string; delayMs: number | null }) {
  const session = useSession();
  const i18n = useI18n();
  const [draft, setDraft] = useState<string | undefined>(undefined);
  const save = async () => {
    if (draft === undefined || draft.trim() === site) return;
    try {
      await session.platform.call('host_site_set', { machine: hostId, site: draft });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
      setDraft(undefined);
    }
  };
  return (
    <Fact name={i18n.t('host.site')} note={delayMs === null ? undefined : i18n.t('host.delay', { ms: delayMs })}>
      <input
        className={styles.site}
        aria-label={i18n.t('host.site')}
        placeholder={i18n.t('host.site.hint')}
        value={draft ?? site}
        maxLength={100}
        onChange={(event) => setDraft(event.target.value)}
        onBlur={() => void save()}
        onKeyDown={(event) => {
          if (event.key === 'Enter') event.currentTarget.blur();
          if (event.key === 'Escape') setDraft(undefined);
        }}
      />
    </Fact>
  );
}
