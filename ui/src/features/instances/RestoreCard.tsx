import type { Instance } from '../../api/generated/contract';
import { describeRestoreProgress } from '../../domain/restoring';
import { useI18n } from '../../i18n/useI18n';
import { Card } from '../../primitives/Page';
import { Progress } from '../../primitives/Progress';

/** Says that the instance depends on its backup's target, while its data is still arriving. */
export function RestoreCard({ instance: { restoring, state } }: { instance: Instance }) {
  const i18n = useI18n();
  if (!restoring) return null;

  const { target, percent, problem } = restoring;
  return (
    <Card title={target === '' ? i18n.t('restoring.title') : i18n.t('restoring.title.target', { target })} padded>
      <Progress
        text={i18n.format(describeRestoreProgress(restoring, i18n.locale))}
        percent={percent ?? null}
        error={problem && i18n.t(state === 'paused' ? 'restoring.stalled.paused' : 'restoring.stalled')}
        details={problem && { title: i18n.t('details.technical'), text: problem.message }}
      />
      <p>{i18n.t('restoring.depends')}</p>
      <p>{i18n.t('restoring.waiting')}</p>
    </Card>
  );
}
