import { useRef, useState } from 'react';

import { formatError } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Button } from '../../primitives/Button';
import { TextArea } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { readBase64 } from '../../session/readBase64';
import styles from './Classes.module.css';

/** Leaves room for base64 within the size limit of a command. */
const FILE_BYTES_MAX = 128 * 1024;

/** The text of a roster. A chosen file is decoded into it, so that the teacher can read and correct it. */
export function RosterField({ text, onText, problem }: { text: string; onText: (text: string) => void; problem: string | undefined }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const fileInput = useRef<HTMLInputElement>(null);
  const [warning, setWarning] = useState<string>();
  const load = async (file: File) => {
    const name = file.name;
    if (file.size > FILE_BYTES_MAX) return i18n.t('classes.file.too_large', { name, kib: FILE_BYTES_MAX / 1024 });
    try {
      const decoded = await platform.call('roster_decode', { base64: await readBase64(file), language: i18n.locale });
      if (decoded.outcome !== 'text') return i18n.t(`classes.file.${decoded.outcome}`, { name });
      onText(decoded.text);
      return decoded.guessed_encoding === null ? undefined : i18n.t('classes.file.guessed', { name, encoding: decoded.guessed_encoding });
    } catch (thrown) {
      return formatError(toCommandRefused(thrown, '').error, i18n);
    }
  };
  return (
    <div className={styles.roster}>
      <TextArea label={i18n.t('classes.roster')} hint={i18n.t('classes.roster.hint')} problem={problem} value={text} onValue={onText} />
      <Button small icon="folder" onClick={() => fileInput.current?.click()}>
        {i18n.t('classes.file.choose')}
      </Button>
      <input
        ref={fileInput}
        type="file"
        hidden
        aria-label={i18n.t('classes.file')}
        onChange={({ target }) => {
          const file = target.files?.[0];
          if (file) void load(file).then(setWarning);
          // Lets the same file be chosen again after it was corrected.
          target.value = '';
        }}
      />
      {warning !== undefined && (
        <div role="alert">
          <Notice tone="warn">{warning}</Notice>
        </div>
      )}
    </div>
  );
}
