import type { MirrorMember, PhysicalDisk } from '../../api/generated/contract';
import { TopicManualLink } from '../../components/ManualLink';
import { toSentence } from '../../domain/errors';
import { formatDuration } from '../../domain/format';
import { isRebuilding } from '../../domain/physicalDisks';
import { useI18n } from '../../i18n/useI18n';
import { Card, Meter } from '../../primitives/Page';
import { Fact, Facts, Notice, Stack } from '../../primitives/Panel';
import { describeFindings, describeMirror, describeUsage, diskTitle } from '../../components/diskLabels';

const MS_PER_HOUR = 3_600_000;

/** What is wrong with a disk, what uses it, and its readings. `disks` are all of the host's. */
export function DiskDetails({ disk, disks }: { disk: PhysicalDisk; disks: readonly PhysicalDisk[] }) {
  const i18n = useI18n();
  const { health, mirror, usage, serial, signatures, mount_points: mountPoints } = disk;
  const healthNote = i18n.join(health.problem && toSentence(health.problem), health.is_asleep ? i18n.t('disks.asleep.line') : undefined);

  return (
    <Card title={diskTitle(disk, i18n)} actions={<TopicManualLink topic={mirror ? 'mirrors' : 'disk_health'} />} padded>
      <Stack>
        {health.findings.length > 0 && (
          <Notice tone={health.state === 'failing' ? 'no' : 'warn'}>
            {i18n.join(describeFindings(disk, i18n), health.state === 'failing' ? i18n.t(failureRemedyKey(disk)) : undefined)}
          </Notice>
        )}
        {mirror?.is_degraded && (
          <Notice tone="warn">
            {i18n.t(isRebuilding(mirror.storage, disks) ? 'disks.mirror.rebuilding.line' : 'disks.mirror.degraded.line', { storage: mirror.storage })}
          </Notice>
        )}
        <Facts>
          <Fact name={i18n.t('disks.usage')} note={i18n.t(`disks.usage.${usage}.line`)}>
            {describeUsage(disk, i18n)}
          </Fact>
          {mirror && <MirrorFact mirror={mirror} />}
          <Fact name={i18n.t('disks.health')} note={healthNote || undefined}>
            {i18n.t(`disks.health.${health.state}`)}
          </Fact>
          {health.temperature_c !== undefined && (
            <Fact name={i18n.t('disks.temperature')}>{i18n.t('disks.temperature.value', { degrees: health.temperature_c })}</Fact>
          )}
          {health.power_on_hours !== undefined && <Fact name={i18n.t('disks.age')}>{formatDuration(health.power_on_hours * MS_PER_HOUR, i18n.locale)}</Fact>}
          {serial !== undefined && (
            <Fact name={i18n.t('disks.serial')}>
              <code>{serial}</code>
            </Fact>
          )}
          {signatures.length > 0 && <Fact name={i18n.t('disks.signatures')}>{signatures.join(', ')}</Fact>}
          {mountPoints.length > 0 && <Fact name={i18n.t('disks.mount_points')}>{mountPoints.join(', ')}</Fact>}
        </Facts>
      </Stack>
    </Card>
  );
}

function failureRemedyKey({ usage, mirror }: PhysicalDisk) {
  if (usage === 'system') return 'problem.disk_failing.system.line';
  if (usage !== 'storage') return 'problem.disk_failing.unused.line';

  // The other half has the data, unless this one is the last.
  const hasOtherHalf = mirror !== undefined && (mirror.state === 'failed' || !mirror.is_degraded);
  return hasOtherHalf ? 'disks.mirror.failing.line' : 'problem.disk_failing.line';
}

function MirrorFact({ mirror }: { mirror: MirrorMember }) {
  const i18n = useI18n();
  const text = describeMirror(mirror, i18n);

  return (
    <Fact name={i18n.t('disks.mirror')}>
      {text}
      {mirror.sync_percent !== undefined && <Meter label={text} fraction={mirror.sync_percent / 100} warnsWhenFull={false} />}
    </Fact>
  );
}
