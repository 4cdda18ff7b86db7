import { useEffect, useState } from 'react';

import { formatError } from '../../domain/errors';
import { isOlderVersion } from '../../domain/version';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Field } from '../../primitives/Field';
import { Card } from '../../primitives/Page';
import { Actions, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import styles from './Settings.module.css';

/** Shows the app's version and checks for a newer one. Updates are never installed automatically. */
export function AboutCard() {
  const session = useSession();
  const i18n = useI18n();
  const savedSource = session.settings.store(({ settings }) => settings.source) ?? '';
  const { isChecking } = session.updates.store();
  const [source, setSource] = useState(savedSource);
  useEffect(() => session.updates.checkIfDue(), [session]);
  const trimmedSource = source.trim();
  const isSourceValid = trimmedSource === '' || trimmedSource.startsWith('https://');
  const saveAndCheck = async () => {
    try {
      await session.settings.update({ source: trimmedSource === '' ? null : trimmedSource });
      await session.updates.check();
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  const missingSource = trimmedSource === '' && savedSource === '' ? i18n.t('about.source.missing') : undefined;
  const sourceProblem = isSourceValid ? undefined : i18n.t('about.source.https');
  const disabledReason = isChecking ? i18n.t('about.looking') : (sourceProblem ?? missingSource);
  return (
    <Card padded title={i18n.t('about.heading')} hint={i18n.t('about.title', { version: session.version })}>
      <form
        className={styles.form}
        onSubmit={(event) => {
          event.preventDefault();
          if (disabledReason === undefined) void saveAndCheck();
        }}
      >
        <p className={styles.note}>{i18n.t('about.line')}</p>
        <Field label={i18n.t('about.source')} hint={i18n.t('about.source.hint')} problem={sourceProblem} value={source} onValue={setSource} />
        <Actions>
          <Button type="submit" disabledReason={disabledReason}>
            {i18n.t(trimmedSource === '' && savedSource !== '' ? 'about.forget' : 'about.look')}
          </Button>
        </Actions>
        <div aria-live="polite">
          <UpdateStatus />
        </div>
      </form>
    </Card>
  );
}

/** Result of the last update check. */
function UpdateStatus() {
  const session = useSession();
  const i18n = useI18n();
  const { release, error, isChecking } = session.updates.store();
  if (isChecking) return <p>{i18n.t('about.looking')}</p>;
  if (error) {
    return (
      <Notice tone="no">
        <b>{formatError(error, i18n)}</b>
      </Notice>
    );
  }
  if (!release) return null;
  const { newest } = release;
  if (newest === null || !isOlderVersion(session.version, newest)) return <p>{i18n.t(newest === null ? 'about.none' : 'about.newest')}</p>;
  const openReleasePage = () => void session.platform.openInBrowser(release.page).catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  return (
    <p className={styles.row}>
      <b>{i18n.t('about.newer', { version: newest })}</b>
      <Button onClick={openReleasePage}>{i18n.t('about.page')}</Button>
    </p>
  );
}
