// The frame of a page and the layout components used inside it.

import { useId, type ReactNode } from 'react';

import { Icon, type IconName } from './Icon';
import styles from './Page.module.css';

/** The meaning of a status colour. */
export type Tone = 'plain' | 'ok' | 'warn' | 'no' | 'accent';

interface PageProps {
  title: string;
  /** Shown after the title: a status badge and a short summary. */
  summary?: ReactNode;
  actions?: ReactNode;
  /** Fits the page to the window, for content that has its own scrolling. */
  fill?: boolean;
  children: ReactNode;
}

/** A page: its heading and action bar, and its content in a column. */
export function Page({ title, summary, actions, fill = false, children }: PageProps) {
  return (
    <div className={styles.page} data-fill={fill}>
      <div className={styles.heading}>
        <h1>{title}</h1>
        <div className={styles.summary}>{summary}</div>
        <div className={styles.actions}>{actions}</div>
      </div>
      {children}
    </div>
  );
}

interface CardProps {
  id?: string;
  title?: string;
  /** Help text after the title. */
  hint?: string | undefined;
  actions?: ReactNode;
  /** Pads the content. Tables and item lists bring their own padding. */
  padded?: boolean;
  /** Takes the remaining height of a page that has `fill`. */
  fill?: boolean;
  children: ReactNode;
}

/** A bordered section of a page. With a title, it is a named region. */
export function Card({ id, title, hint, actions, padded = false, fill = false, children }: CardProps) {
  const headingId = useId();
  return (
    <section id={id} className={styles.card} data-fill={fill} aria-labelledby={title === undefined ? undefined : headingId}>
      {title !== undefined && (
        <div className={styles.cardHeading}>
          <h2 id={headingId}>{title}</h2>
          <small>{hint}</small>
          <div className={styles.actions}>{actions}</div>
        </div>
      )}
      {padded ? <div className={styles.cardBody}>{children}</div> : children}
    </section>
  );
}

/** A main column and a narrow one, or with `equal` two halves. They stack in a narrow window. */
export function Columns({ main, aside, equal = false }: { main: ReactNode; aside: ReactNode; equal?: boolean }) {
  return (
    <div className={styles.columns} data-equal={equal}>
      <div>{main}</div>
      <div>{aside}</div>
    </div>
  );
}

/** A row of filters and buttons above a table. */
export function Toolbar({ children, actions }: { children: ReactNode; actions?: ReactNode }) {
  return (
    <div className={styles.toolbar}>
      {children}
      <div className={styles.actions}>{actions}</div>
    </div>
  );
}

/** A row of `Tile`s that summarizes a page. `compact` leaves more height to a page that fills the window. */
export function Tiles({ compact = false, children }: { compact?: boolean; children: ReactNode }) {
  return (
    <dl className={styles.tiles} data-compact={compact}>
      {children}
    </dl>
  );
}

/** One figure. `detail` is a line of text or a `Meter`. */
export function Tile({ label, children, detail }: { label: ReactNode; children: ReactNode; detail?: ReactNode }) {
  return (
    <div>
      <dt>{label}</dt>
      <dd className={styles.figure}>{children}</dd>
      {detail !== undefined && <dd className={styles.detail}>{detail}</dd>}
    </div>
  );
}

/** A list of `Item`s inside a card. */
export function Items({ children }: { children: ReactNode }) {
  return <ul className={styles.items}>{children}</ul>;
}

interface ItemProps {
  icon: IconName;
  tone?: Tone;
  title: ReactNode;
  /** Explanation below the title. */
  children?: ReactNode;
  /** Controls at the end of the row. */
  trailing?: ReactNode;
  /** Controls below the explanation. */
  actions?: ReactNode;
}

/** A status or a problem, with its explanation and remedy. */
export function Item({ icon, tone = 'plain', title, children, trailing, actions }: ItemProps) {
  return (
    <li>
      <span className={styles.toned} data-tone={tone}>
        <Icon name={icon} />
      </span>
      <div className={styles.itemText}>
        <b>{title}</b>
        {children !== undefined && <div className={styles.detail}>{children}</div>}
        {actions !== undefined && <div className={styles.itemActions}>{actions}</div>}
      </div>
      {trailing}
    </li>
  );
}

const STATUS_ICONS: Readonly<Record<Tone, IconName>> = { plain: 'dash', ok: 'check', warn: 'warning', no: 'error', accent: 'running' };

/** Text with an icon that repeats its tone, so that colour is not the only signal. */
export function Status({ tone, children }: { tone: Tone; children: ReactNode }) {
  return (
    <span className={styles.status} data-tone={tone}>
      <span className={styles.toned} data-tone={tone}>
        <Icon name={STATUS_ICONS[tone]} />
      </span>
      <span>{children}</span>
    </span>
  );
}

/** A meter is highlighted above this fraction. */
const NEARLY_FULL = 0.85;

/** A bar filled to `fraction`, from 0 to 1, and optional text after it. */
export function Meter({ label, fraction, text, warnsWhenFull = true }: { label: string; fraction: number; text?: string; warnsWhenFull?: boolean }) {
  const percent = Math.round(Math.min(1, Math.max(0, fraction || 0)) * 100);
  return (
    <span className={styles.meter} role="meter" aria-label={label} aria-valuemin={0} aria-valuemax={100} aria-valuenow={percent} aria-valuetext={text}>
      <span data-nearly-full={warnsWhenFull && fraction > NEARLY_FULL}>
        <i style={{ width: `${String(percent)}%` }} />
      </span>
      {text !== undefined && <small>{text}</small>}
    </span>
  );
}

/** Explains why a page or card has no content, and offers the first step. */
export function EmptyState({ icon, title, children, actions }: { icon: IconName; title: string; children?: ReactNode; actions?: ReactNode }) {
  return (
    <div className={styles.empty}>
      <Icon name={icon} size={28} />
      <b>{title}</b>
      {children !== undefined && <p>{children}</p>}
      {actions !== undefined && <div className={styles.itemActions}>{actions}</div>}
    </div>
  );
}
