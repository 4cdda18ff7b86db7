import type { DisplayPhase } from '../domain/lifecycle';
import { useI18n } from '../i18n/useI18n';
import { Badge } from '../primitives/Badge';
import type { Tone } from '../primitives/Page';

const PHASE_TONES: Readonly<Partial<Record<DisplayPhase, Tone>>> = {
  ready: 'ok',
  failed: 'no',
  crashed: 'no',
  degraded: 'no',
  update_failed: 'warn',
  unreachable: 'warn',
  booting: 'accent',
  starting: 'accent',
  creating: 'accent',
};

/** An instance's status. */
export function PhaseBadge({ phase }: { phase: DisplayPhase }) {
  const i18n = useI18n();
  return <Badge tone={PHASE_TONES[phase] ?? 'plain'}>{i18n.t(`phase.${phase}`)}</Badge>;
}
