// The details panel's frame and the layout components used inside it.

import { useId, type ReactNode } from 'react';

import { IconButton } from './Button';
import { Icon } from './Icon';
import styles from './Panel.module.css';

interface PanelProps {
  /** Accessible name of the region: the kind of object shown. */
  region: string;
  title: string;
  subtitle: ReactNode;
  closeLabel: string;
  onClose: () => void;
  /** Fills the panel's height exactly, for content that has its own scrolling. */
  fill?: boolean;
  /** ID of the instance shown. A file dropped on the panel is uploaded to this instance. */
  instance?: string;
  children: ReactNode;
}

/** The details panel for one object: a header with a close button, and the content. */
export function Panel({ region, title, subtitle, closeLabel, onClose, fill = false, instance, children }: PanelProps) {
  return (
    <section className={styles.panel} data-fill={fill} data-panel-of={instance} aria-label={region}>
      <header className={styles.head}>
        <div>
          <h2>{title}</h2>
          <p>{subtitle}</p>
        </div>
        <IconButton icon="close" label={closeLabel} onClick={onClose} />
      </header>
      {children}
    </section>
  );
}

/** A titled section of a panel. */
export function Section({ title, children }: { title: string; children: ReactNode }) {
  const headingId = useId();
  return (
    <section className={styles.section} aria-labelledby={headingId}>
      <h3 id={headingId}>{title}</h3>
      {children}
    </section>
  );
}

/** One name and value pair in a `Facts` list. */
export function Fact({ name, children, note }: { name: string; children: ReactNode; note?: string | undefined }) {
  return (
    <>
      <dt>{name}</dt>
      <dd>
        {children}
        {note !== undefined && <small>{note}</small>}
      </dd>
    </>
  );
}

/** Collapsible details. Renders nothing without children. */
export function Disclosure({ title, startsOpen = false, children }: { title: string; startsOpen?: boolean; children: ReactNode }) {
  if (children === undefined) return null;
  return (
    <details className={styles.more} open={startsOpen}>
      <summary>{title}</summary>
      <div>{children}</div>
    </details>
  );
}

/** A description list of `Fact` rows. */
export function Facts({ children }: { children: ReactNode }) {
  return <dl className={styles.facts}>{children}</dl>;
}

/** A row of buttons. */
export function Actions({ children }: { children: ReactNode }) {
  return <div className={styles.actions}>{children}</div>;
}

/** Lays out its children vertically. */
export function Stack({ children }: { children: ReactNode }) {
  return <div className={styles.stack}>{children}</div>;
}

/** An inline warning or error. */
export function Notice({ tone, children }: { tone: 'warn' | 'no'; children: ReactNode }) {
  return (
    <div className={styles.notice} data-tone={tone}>
      <Icon name="warning" />
      <div>{children}</div>
    </div>
  );
}

/** A log excerpt, shown verbatim. */
export function Log({ label, text }: { label: string; text: string }) {
  return (
    // A scrollable region must be focusable for keyboard users.
    // oxlint-disable-next-line jsx-a11y/no-noninteractive-tabindex
    <pre className={styles.log} tabIndex={0} role="region" aria-label={label}>
      {text}
    </pre>
  );
}
