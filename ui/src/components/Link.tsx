import type { ComponentProps, MouseEvent } from 'react';

import { featureOfRoute } from '../domain/platformFeatures';
import { formatRoute, type Route } from '../domain/route';
import { useSession } from '../session';
import styles from './Link.module.css';

interface LinkProps extends Omit<ComponentProps<'a'>, 'href' | 'onClick'> {
  to: Route;
  /** `name` is an object's name in a table, which takes the link colour only on hover. */
  kind?: 'text' | 'name';
}

/** A link to a page of the console. It is plain text if the platform lacks that page. */
export function Link({ to, kind = 'text', className = styles.link, children, ...rest }: LinkProps) {
  const session = useSession();
  const onClick = (event: MouseEvent) => {
    event.preventDefault();
    // In a table, a click with a modifier key extends the selection.
    if (!event.ctrlKey && !event.metaKey && !event.shiftKey) session.view.getState().navigate(to);
  };
  if (!session.supports(featureOfRoute(to))) return kind === 'name' ? <b className={styles.name}>{children}</b> : children;
  return (
    <a {...rest} href={formatRoute(to)} className={className} data-kind={kind} draggable={false} onClick={onClick}>
      {children}
    </a>
  );
}
