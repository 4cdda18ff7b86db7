import { useId, type ComponentProps, type MouseEvent, type ReactNode } from 'react';

import styles from './Button.module.css';
import { Icon, type IconName } from './Icon';
import { tooltipProps } from './Tooltip';

interface ButtonProps extends Omit<ComponentProps<'button'>, 'children' | 'disabled' | 'className' | 'title'> {
  children: ReactNode;
  icon?: IconName;
  kind?: 'plain' | 'primary' | 'quiet' | 'danger';
  /** Disables the button and explains why. The button stays focusable, so that the reason is accessible. */
  disabledReason?: string | undefined;
  wide?: boolean;
  /** For table rows and card headings. */
  small?: boolean;
  /** Tooltip text. */
  title?: string | undefined;
}

/**
 * A button with a text label. A double click presses it once: by the second click it may have become its own
 * confirmation, or the next row's button may have taken its place.
 */
export function Button({ children, icon, kind = 'plain', disabledReason, wide = false, small = false, title, onClick, ...rest }: ButtonProps) {
  const reasonId = useId();
  const press = (event: MouseEvent<HTMLButtonElement>) => {
    const isRepeated = event.detail > 1;
    if (disabledReason !== undefined || isRepeated) event.preventDefault();
    else onClick?.(event);
  };

  return (
    <span className={styles.hold} data-wide={wide}>
      <button
        type="button"
        {...rest}
        {...(title !== undefined && tooltipProps(title))}
        {...(disabledReason !== undefined && { 'data-tip': disabledReason })}
        className={styles.button}
        data-kind={kind}
        data-small={small}
        aria-disabled={disabledReason !== undefined}
        aria-describedby={disabledReason === undefined ? rest['aria-describedby'] : reasonId}
        onClick={press}
      >
        {icon && <Icon name={icon} />}
        <span>{children}</span>
        {rest['aria-haspopup'] === 'menu' && <Icon name="down" size={12} />}
      </button>
      {disabledReason !== undefined && (
        <span id={reasonId} className="visually-hidden">
          {disabledReason}
        </span>
      )}
    </span>
  );
}

interface IconButtonProps extends Omit<ComponentProps<'button'>, 'children' | 'className'> {
  icon: IconName;
  /** Accessible name and tooltip text. */
  label: string;
}

/** An icon-only button. */
export function IconButton({ icon, label, ...rest }: IconButtonProps) {
  return (
    <button type="button" {...rest} className={styles.icon} aria-label={label} {...tooltipProps()}>
      <Icon name={icon} />
    </button>
  );
}
