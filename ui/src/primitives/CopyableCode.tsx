import { useRef, useState } from 'react';

import { Button } from './Button';
import styles from './CopyableCode.module.css';

interface CopyableCodeProps {
  label: string;
  text: string;
  /** The button's label before and after copying. */
  copyLabels: readonly [string, string];
  /** Renders inline instead of as a block. */
  inline?: boolean;
}

/** Preformatted text, such as shell commands, with a copy button. */
export function CopyableCode({ label, text, copyLabels: [copyLabel, copiedLabel], inline = false }: CopyableCodeProps) {
  const code = useRef<HTMLPreElement>(null);
  const [copied, setCopied] = useState(false);
  const copy = () => {
    const selection = window.getSelection();
    if (!code.current || !selection) return;
    selection.selectAllChildren(code.current);
    // The Clipboard API requires a permission and is not available in every webview.
    // oxlint-disable-next-line typescript/no-deprecated
    setCopied(document.execCommand('copy'));
  };
  return (
    <div className={inline ? styles.word : styles.commands} role="group" aria-label={label}>
      <pre ref={code}>{text}</pre>
      <Button onClick={copy}>{copied ? copiedLabel : copyLabel}</Button>
    </div>
  );
}
