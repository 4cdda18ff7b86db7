import { useRef } from 'react';

import { Button } from '../../primitives/Button';

interface FileButtonProps {
  label: string;
  /** File name extensions, separated by commas. */
  accept: string;
  multiple?: boolean;
  primary?: boolean;
  onFiles: (files: readonly [File, ...File[]]) => Promise<void>;
}

/** Opens the browser's file picker: the keyboard's equivalent of dropping files on the page. */
export function FileButton({ label, accept, multiple = false, primary = false, onFiles }: FileButtonProps) {
  const input = useRef<HTMLInputElement>(null);
  return (
    <>
      <Button kind={primary ? 'primary' : 'plain'} icon="folder" onClick={() => input.current?.click()}>
        {label}
      </Button>
      <input
        ref={input}
        type="file"
        hidden
        accept={accept}
        multiple={multiple}
        aria-label={label}
        onChange={({ target }) => {
          const [first, ...others] = target.files ?? [];
          // Otherwise, picking the same file again after an edit would not be a change.
          target.value = '';
          if (first) void onFiles([first, ...others]);
        }}
      />
    </>
  );
}
