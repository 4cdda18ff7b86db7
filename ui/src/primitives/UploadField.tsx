import { useRef } from 'react';

import { Button } from './Button';
import { Field } from './Field';

interface UploadFieldProps {
  label: string;
  hint: string;
  chooseLabel: string;
  multiple?: boolean;
  files: readonly File[];
  onFiles: (files: File[]) => void;
}

/** Chooses files on the browser's computer. The native control is hidden, because it speaks the browser's language. */
export function UploadField({ label, hint, chooseLabel, multiple = false, files, onFiles }: UploadFieldProps) {
  const picker = useRef<HTMLInputElement>(null);
  const open = () => picker.current?.click();
  const names = files.map(({ name }) => name).join(', ');
  return (
    <>
      <Field readOnly label={label} hint={hint} value={names} onValue={open} onClick={open} accessory={<Button onClick={open}>{chooseLabel}</Button>} />
      <input
        ref={picker}
        hidden
        type="file"
        multiple={multiple}
        onChange={({ target }) => {
          onFiles([...(target.files ?? [])]);
          // Otherwise, choosing the same file again is no change.
          target.value = '';
        }}
      />
    </>
  );
}
