import type { Section } from '../domain/route';
import type { IconName } from '../primitives/Icon';

/** The icon of each page in the sidebar. */
export const SECTION_ICONS: Readonly<Record<Section, IconName>> = {
  lessons: 'book',
  pool: 'pool',
  instances: 'instance',
  hosts: 'host',
  services: 'service',
  storage: 'disk',
  images: 'disc',
  network: 'network',
  backups: 'backup',
  ha: 'shield',
  users: 'users',
  tasks: 'tasks',
  settings: 'settings',
};
