import { useId, type ReactNode } from 'react';

import { Button } from './Button';
import { Dialog } from './Dialog';
import styles from './FormDialog.module.css';
import type { IconName } from './Icon';

interface FormDialogProps {
  title: string;
  /** One line beneath the title. */
  line: string;
  closeLabel: string;
  cancel: string;
  submit: {
    readonly label: string;
    readonly icon?: IconName;
    /** Why it cannot be pressed now. */
    readonly why: string | undefined;
    /** Whether something is lost by it. */
    readonly isDanger?: boolean;
  };
  /** What its button says instead while the work that it has begun goes on. */
  working?: string | undefined;
  /** What must be in sight whenever its button is: a condition, how far the work is, why it was refused. */
  note?: ReactNode;
  onClose: () => void;
  /** Enter in a field does it, too: whether the form is good is for the caller to look. */
  onSubmit: () => void;
  children: ReactNode;
}

/** A dialog that is one form: its fields, and at the end a way out and a way on. */
export function FormDialog({ title, line, closeLabel, cancel, submit, working, note, onClose, onSubmit, children }: FormDialogProps) {
  const noted = useId();
  return (
    <Dialog title={title} line={line} closeLabel={closeLabel} onClose={onClose}>
      <form
        className={styles.form}
        onSubmit={(event) => {
          event.preventDefault();
          onSubmit();
        }}
      >
        {children}
        <div className={styles.end}>
          <div id={noted} className={styles.note} data-form-note>
            {note}
          </div>
          <Button kind="quiet" onClick={onClose}>
            {cancel}
          </Button>
          <Button
            kind={submit.isDanger === true ? 'danger' : 'primary'}
            type="submit"
            why={submit.why ?? working}
            aria-describedby={noted}
            {...(submit.icon && { icon: submit.icon })}
          >
            {working ?? submit.label}
          </Button>
        </div>
      </form>
    </Dialog>
  );
}
