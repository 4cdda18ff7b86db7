import type { Catalogue } from '../en';
import { activity } from './activity';
import { audit } from './audit';
import { backups } from './backups';
import { doors } from './doors';
import { errors } from './errors';
import { failover } from './failover';
import { files } from './files';
import { health } from './health';
import { images } from './images';
import { instances } from './instances';
import { joining } from './joining';
import { links } from './links';
import { list } from './list';
import { machines } from './machines';
import { map } from './map';
import { moves } from './moves';
import { palette } from './palette';
import { placement } from './placement';
import { plans } from './plans';
import { services } from './services';
import { snapshots } from './snapshots';
import { stacks } from './stacks';
import { start } from './start';
import { window } from './window';

/** Every word of the window, in Simplified Chinese. Chinese has one plural form; both keys say the same. */
export const zhCN: Catalogue = {
  ...window,
  ...map,
  ...placement,
  ...start,
  ...instances,
  ...snapshots,
  ...files,
  ...images,
  ...list,
  ...machines,
  ...joining,
  ...links,
  ...doors,
  ...moves,
  ...failover,
  ...services,
  ...stacks,
  ...backups,
  ...audit,
  ...health,
  ...plans,
  ...activity,
  ...palette,
  ...errors,
};
