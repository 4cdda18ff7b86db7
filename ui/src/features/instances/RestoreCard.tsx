import type { Instance } from '../../api/generated/contract';
import { describeRestoreProgress, describeRestoreStall } from '../../domain/restoring';
import { useI18n } from '../../i18n/useI18n';
import { Card } from '../../primitives/Page';
import { Progress } from '../../primitives/Progress';

/** Says that the instance depends on its backup's target, while its data is still arriving. */
export function RestoreCard({ instance }: { instance: Instance }) {
  const i18n = useI18n();
  const { restoring } = instance;
  if (!restoring) return null;

  const { target, percent, problem } = restoring;
  const stall = describeRestoreStall(instance);
  return (
    <Card title={target === '' ? i18n.t('restoring.title') : i18n.t('restoring.title.target', { target })} padded>
      <Progress
        text={i18n.format(describeRestoreProgress(restoring, i18n.locale))}
        percent={percent ?? null}
        error={stall && i18n.format(stall)}
        details={problem && { title: i18n.t('details.technical'), text: problem.message }}
      />
      <p>{i18n.t('restoring.depends')}</p>
      <p>{i18n.t('restoring.waiting')}</p>
    </Card>
  );
}
