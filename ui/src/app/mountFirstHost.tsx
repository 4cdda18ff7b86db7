import { StrictMode } from 'react';
import { createRoot } from 'react-dom/client';

import { LanguageSwitch } from '../components/LanguageSwitch';
import { FirstHost } from '../features/onboarding/FirstHost';
import { useI18n } from '../i18n/useI18n';
import { createWaitingPcClient } from '../platform/waitingPc';
import { Tooltip } from '../primitives/Tooltip';
import { loadBrowserSettings } from '../session/browserSettings';
import type { SettingsController } from '../session/settings';
import '../styles/base.css';
import styles from './SignIn.module.css';

function FirstHostPage({ settings }: { settings: SettingsController }) {
  const i18n = useI18n();
  return (
    <main className={styles.page}>
      <div className={styles.card}>
        <header>
          <h1>{i18n.t('first_host.title')}</h1>
          <LanguageSwitch settings={settings} />
        </header>
        <FirstHost connect={createWaitingPcClient} />
      </div>
    </main>
  );
}

/** Shows the page that a PC serves when it has booted from the USB stick. */
export async function mountFirstHost(root: Element): Promise<void> {
  const settings = await loadBrowserSettings();

  // Scanning the code of a PC that has new words changes only the fragment.
  window.addEventListener('hashchange', () => location.reload());
  createRoot(root).render(
    <StrictMode>
      <FirstHostPage settings={settings} />
      <Tooltip />
    </StrictMode>,
  );
}
