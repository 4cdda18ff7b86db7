import type { PoolHost } from '../../api/generated/contract';
import { describeHostState, hostStateOf, type HostState } from '../../domain/hostState';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import type { Tone } from '../../primitives/Page';
import styles from './Host.module.css';

const TONES: Readonly<Record<HostState, Tone>> = {
  refused: 'no',
  unreachable: 'warn',
  connecting: 'plain',
  restarts: 'plain',
  asleep: 'plain',
  maintenance: 'warn',
  gateway: 'accent',
  witness: 'accent',
  online: 'ok',
};

export function HostStateBadge({ host }: { host: PoolHost }) {
  const i18n = useI18n();
  return (
    <Badge tone={TONES[hostStateOf(host)]}>
      <span className={styles.capitalized}>{i18n.format(describeHostState(host))}</span>
    </Badge>
  );
}
