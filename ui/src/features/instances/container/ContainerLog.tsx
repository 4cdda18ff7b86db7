import { useEffect, useLayoutEffect, useRef, useState } from 'react';

import type { ApiError } from '../../../api/generated/contract';
import { formatError } from '../../../domain/errors';
import { useI18n } from '../../../i18n/useI18n';
import { toCommandRefused } from '../../../platform/platform';
import { Card } from '../../../primitives/Page';
import { useSession } from '../../../session';
import styles from './Container.module.css';

const POLL_INTERVAL_MS = 2_000;
const SHOWN_CHARS_MAX = 200_000;
// oxlint-disable-next-line no-control-regex
const TERMINAL_SEQUENCE = /\u001b\[[0-?]*[ -/]*[@-~]/g;

/** Follows the output of one run of a container. */
export function ContainerLog({ host, id }: { host: string; id: string }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const [text, setText] = useState('');
  const [error, setError] = useState<ApiError>();
  const element = useRef<HTMLPreElement>(null);
  const isAtEnd = useRef(true);
  useEffect(() => {
    let [after, isCurrent] = [0, true];
    const poll = async () => {
      try {
        const log = await platform.call('container_log', { host, id, after });
        const isContinued = after > 0 && log.next >= after;
        after = log.next;
        if (isCurrent) setText((shown) => ((isContinued ? shown : '') + log.text.replace(TERMINAL_SEQUENCE, '')).slice(-SHOWN_CHARS_MAX));
        setError(undefined);
      } catch (thrown) {
        setError(toCommandRefused(thrown, '').error);
      }
      if (isCurrent) timer = setTimeout(() => void poll(), POLL_INTERVAL_MS);
    };
    let timer = setTimeout(() => void poll());
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [platform, host, id]);
  useLayoutEffect(() => {
    if (element.current && isAtEnd.current) element.current.scrollTop = element.current.scrollHeight;
  });
  return (
    <Card title={i18n.t('apps.logs')} hint={error && formatError(error, i18n)} padded>
      <pre
        ref={element}
        role="log"
        aria-live="off"
        aria-label={i18n.t('apps.logs')}
        // A scrollable region must be focusable for keyboard users.
        // oxlint-disable-next-line jsx-a11y/no-noninteractive-tabindex
        tabIndex={0}
        className={styles.log}
        onScroll={({ currentTarget: log }) => (isAtEnd.current = log.scrollHeight - log.scrollTop - log.clientHeight < 8)}
      >
        {text || i18n.t('container.log.empty')}
      </pre>
    </Card>
  );
}
