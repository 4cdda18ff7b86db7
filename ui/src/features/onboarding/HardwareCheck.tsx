import type { HardwareOutcome, WaitingHostDetails } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Status, type Tone } from '../../primitives/Page';
import { Actions, Fact, Facts, Section, Stack } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import styles from './Onboarding.module.css';
import { useAttempt } from '../../components/useAttempt';

const TONES: Readonly<Record<HardwareOutcome, Tone>> = { passed: 'ok', warning: 'warn', failed: 'no', unknown: 'plain' };

interface HardwareCheckProps {
  details: WaitingHostDetails;
  onCheck: () => Promise<unknown>;
  onSave: (name: string, type: string, text: string) => void;
}

/** Tests a waiting PC's hardware, and shows the report. */
export function HardwareCheck({ details: { host, report }, onCheck, onSave }: HardwareCheckProps) {
  const i18n = useI18n();
  const { isBusy, failure, run } = useAttempt();
  const isChecking = isBusy || host.stage === 'checking';

  return (
    <Section title={i18n.t('onboard.check.title')}>
      <Stack>
        <p className={styles.quiet}>{i18n.t('onboard.check.line')}</p>
        {failure}
        {isChecking && <Progress text={i18n.t('onboard.stage.checking')} percent={null} />}
        {!isChecking && report && (
          <Facts>
            {report.checks.map(({ kind, outcome, detail }, index) => (
              // Two disks can have the same model and verdict, and the list never reorders.
              <Fact key={`${String(index)}-${kind}`} name={i18n.t(`onboard.check.${kind}`)} note={detail}>
                <Status tone={TONES[outcome]}>{i18n.t(`onboard.outcome.${outcome}`)}</Status>
              </Fact>
            ))}
          </Facts>
        )}
        {!isChecking && (
          <Actions>
            <Button icon="flask" onClick={() => run(onCheck)}>
              {i18n.t('onboard.check')}
            </Button>
            {report && (
              <Button icon="file" onClick={() => onSave('millpond-hardware-report.json', 'application/json', JSON.stringify(report, null, 2))}>
                {i18n.t('onboard.check.save')}
              </Button>
            )}
          </Actions>
        )}
      </Stack>
    </Section>
  );
}
