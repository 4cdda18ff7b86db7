import type { ReactNode } from 'react';

import { IfSupported } from '../../components/IfSupported';
import { formatElapsed, formatMib, formatPercent, formatTimestamp } from '../../domain/format';
import { hasPoolNic } from '../../domain/hardware';
import { formatTag } from '../../domain/instanceTable';
import { totalDiskMib } from '../../domain/limits';
import { accessModeOf } from '../../domain/ports';
import { useI18n } from '../../i18n/useI18n';
import { Card, Columns, Meter, Tile, Tiles } from '../../primitives/Page';
import { Fact, Facts } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { AddressFacts } from './AddressFacts';
import { FailoverCard } from './FailoverCard';
import { FirstBootCard } from './FirstBootCard';
import { ImageDownloadCard } from './ImageDownloadCard';
import styles from './Instance.module.css';
import { LoginCard } from './LoginCard';
import { OwnerFact } from './OwnerFact';
import { PortForwardSummary } from './PortForwards';
import { ProtectionCard } from './ProtectionCard';
import { StartupCard } from './StartupCard';
import { StateNotices } from './StateNotices';
import type { InstanceProps } from './useInstance';

/** What needs attention, then the instance's usage, login, details and protection. */
export function OverviewTab({ simulation, ...props }: InstanceProps & { simulation?: ReactNode }) {
  const { supports } = useSession();
  const { host, instance } = props;
  const isConnected = host.link.state === 'connected';
  return (
    <>
      <StateNotices {...props} />
      <UsageTiles {...props} />
      <Columns
        main={
          <>
            {simulation}
            <FailoverCard {...props} />
            {isConnected && <StartupCard instance={instance} />}
            <ImageDownloadCard {...props} />
            <FirstBootCard instance={instance} />
            {isConnected && supports('guests') && <LoginCard {...props} />}
            <DetailsCard {...props} />
          </>
        }
        aside={
          <>
            <ProtectionCard {...props} />
            {supports('networks') && ((accessModeOf(instance.spec) !== 'lan' && hasPoolNic(instance.spec)) || instance.spec.ports.length > 0) && (
              <PortForwardSummary {...props} />
            )}
          </>
        }
      />
    </>
  );
}

function UsageTiles({ host, instance }: InstanceProps) {
  const i18n = useI18n();
  const { supports } = useSession();
  const now = useNow(10_000);
  const { spec } = instance;
  // The last known values of a disconnected host may be stale.
  const { usage, started_at: startedAt, boot_ms: bootMs } = host.link.state === 'connected' ? instance : { usage: null, started_at: null, boot_ms: null };
  // Clamp, because the measurement includes the hypervisor's own threads.
  const cpuShare = usage && Math.min(1, usage.cpu_percent / 100 / spec.vcpus);
  return (
    <Tiles>
      <Tile label={i18n.t('instance.cpu')} detail={cpuShare !== null && <Meter label={i18n.t('instance.cpu')} fraction={cpuShare} />}>
        {cpuShare === null
          ? i18n.t('instance.vcpu_count', { count: spec.vcpus })
          : i18n.t('instance.cpu.of', { share: formatPercent(cpuShare, i18n.locale), count: spec.vcpus })}
      </Tile>
      {/* The usage is that of the entire process: guest memory plus hypervisor overhead. */}
      <Tile label={i18n.t('instance.memory')} detail={usage && supports('guests') && i18n.t('instance.memory.process', { used: usage.memory_mib })}>
        {formatMib(spec.memory_mib, i18n.locale)}
      </Tile>
      <Tile label={i18n.t('instance.disk')} detail={spec.disks.length > 0 && i18n.t('instance.disk_count', { count: spec.disks.length })}>
        {spec.disks.length > 0 ? formatMib(totalDiskMib(spec), i18n.locale) : i18n.t('instance.none')}
      </Tile>
      <Tile label={i18n.t('instance.uptime')} detail={bootMs !== null && i18n.t('instance.ready_in', { duration: formatElapsed(bootMs, i18n.locale) })}>
        {startedAt === null ? '–' : formatElapsed(Math.max(0, now - Date.parse(startedAt)), i18n.locale)}
      </Tile>
    </Tiles>
  );
}

function DetailsCard({ host, instance }: InstanceProps) {
  const i18n = useI18n();
  const now = useNow(60_000);
  const { spec, guest_status: guestStatus, first_boot: firstBoot } = instance;
  return (
    <Card title={i18n.t('instance.details')} padded>
      <Facts>
        {guestStatus !== null && (
          <Fact name={i18n.t('instance.guest_status')}>
            {/* Guest-supplied text: isolate its writing direction. */}
            <bdi>{guestStatus}</bdi>
          </Fact>
        )}
        <IfSupported feature="images">
          <Fact name={i18n.t('instance.image')}>{spec.image || i18n.t('instance.none')}</Fact>
        </IfSupported>
        <IfSupported feature="networks">
          <AddressFacts host={host} instance={instance} />
        </IfSupported>
        <IfSupported feature="users">
          <OwnerFact instance={instance} />
        </IfSupported>
        {spec.tags && (
          <Fact name={i18n.t('change.tags')}>
            <span className={styles.tags}>
              {spec.tags.map((tag) => (
                <span key={tag}>{formatTag(tag)}</span>
              ))}
            </span>
          </Fact>
        )}
        {spec.description !== undefined && (
          <Fact name={i18n.t('change.description')}>
            <bdi className={styles.description}>{spec.description}</bdi>
          </Fact>
        )}
        {spec.placement?.group != null && <Fact name={i18n.t('instance.group')}>{spec.placement.group}</Fact>}
        {spec.placement?.service !== undefined && (
          <Fact name={i18n.t('instance.service')}>{i18n.t(spec.placement.keeps_data === true ? 'stacks.stateful' : 'services.member')}</Fact>
        )}
        {firstBoot && (
          <Fact name={i18n.t('first_boot.title')}>
            {i18n.t(`first_boot.is.${!firstBoot.has_ended ? 'under_way' : firstBoot.errors.length > 0 ? 'wrong' : 'complete'}`)}
          </Fact>
        )}
        <Fact name={i18n.t('instance.created')}>{formatTimestamp(new Date(instance.created_at), new Date(now), i18n.locale)}</Fact>
      </Facts>
    </Card>
  );
}
