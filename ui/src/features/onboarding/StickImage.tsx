import { useEffect, useState } from 'react';

import type { StickImage as Image } from '../../api/generated/contract';
import { canOnboardHosts } from '../../domain/agentRevision';
import { isOlderVersion } from '../../domain/version';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Actions, Section, Stack } from '../../primitives/Panel';
import { useSession, type Session } from '../../session';
import styles from './Onboarding.module.css';
import { useAttempt } from '../../components/useAttempt';

const BYTES_PER_MIB = 1 << 20;

interface Offer {
  readonly host: string;
  readonly stick: Image;
}

/** Returns the newest image that a host has, or `null`. */
async function findOffer({ platform, pool }: Session): Promise<Offer | null> {
  const hosts = [...pool.getState().pool.hosts.values()].filter((host) => host.link.state === 'connected' && canOnboardHosts(host));
  const answers = await Promise.all(hosts.map(async ({ id }) => ({ host: id, stick: await platform.call('get_stick_image', { host: id }).catch(() => null) })));

  const offers = answers.flatMap(({ host, stick }) => (stick ? [{ host, stick }] : []));
  return offers.find(({ stick }) => !offers.some((other) => isOlderVersion(stick.version, other.stick.version))) ?? null;
}

/** Hands out the image of the USB stick, if a host was installed from one. */
export function StickImage() {
  const session = useSession();
  const i18n = useI18n();
  const { isBusy, failure, run } = useAttempt();
  const [offer, setOffer] = useState<Offer | null>();
  const [savedPath, setSavedPath] = useState<string>();
  useEffect(() => void findOffer(session).then(setOffer), [session]);

  if (offer === undefined) return null;
  const { downloadStick } = session.platform;
  const download = async ({ host, stick }: Offer) =>
    downloadStick ? downloadStick({ host, stick }) : setSavedPath(await session.platform.call('stick_save', { host }));

  return (
    <Section title={i18n.t('onboard.stick')}>
      <Stack>
        <p className={styles.quiet}>{i18n.t(offer ? 'onboard.stick.line' : 'onboard.stick.none')}</p>
        {offer && (
          <Actions>
            <Button icon="disc" disabledReason={isBusy ? i18n.t('dialog.working') : undefined} onClick={() => run(() => download(offer))}>
              {i18n.t('onboard.stick.download', { size: offer.stick.size_bytes / BYTES_PER_MIB })}
            </Button>
          </Actions>
        )}
        {savedPath !== undefined && <p role="status">{i18n.t('onboard.stick.saved', { path: savedPath })}</p>}
        {failure}
      </Stack>
    </Section>
  );
}
