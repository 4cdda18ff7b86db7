import { useState, type ComponentProps } from 'react';

import { Button } from './Button';
import { Field } from './Field';

interface FileFieldProps extends Omit<ComponentProps<typeof Field>, 'beside'> {
  /** Asks for a file in a dialog of this title; absent where there is none. */
  choose: ((title: string) => Promise<string | undefined>) | undefined;
  chooseLabel: string;
}

/** A field for the path of a file, which is typed or chosen. */
export function FileField({ choose, chooseLabel, ...field }: FileFieldProps) {
  const [isOpen, setOpen] = useState(false);
  const open = async () => {
    // The window still takes clicks while the dialog is there.
    if (isOpen) return;
    setOpen(true);
    const path = await choose?.(field.label);
    setOpen(false);
    if (path !== undefined) field.onValue(path);
  };
  return <Field {...field} beside={choose && <Button onClick={() => void open()}>{chooseLabel}</Button>} />;
}
