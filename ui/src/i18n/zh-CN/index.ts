import type { Catalogue } from '../en';
import { account } from './account';
import { activity } from './activity';
import { app } from './app';
import { apps } from './apps';
import { containers } from './containers';
import { elastic } from './elastic';
import { audit } from './audit';
import { backupFiles } from './backupFiles';
import { backups } from './backups';
import { backupLocks } from './backupLocks';
import { backupTargets } from './backupTargets';
import { classes } from './classes';
import { clusterNetwork } from './clusterNetwork';
import { diskMove } from './diskMove';
import { disks } from './disks';
import { errors } from './errors';
import { files } from './files';
import { firewall } from './firewall';
import { ha } from './ha';
import { hardware } from './hardware';
import { health } from './health';
import { hostPages } from './hostPages';
import { hosts } from './hosts';
import { images } from './images';
import { imageSources } from './imageSources';
import { incidents } from './incidents';
import { ingress } from './ingress';
import { install } from './install';
import { instancePage } from './instancePage';
import { instances } from './instances';
import { labs } from './labs';
import { lessons } from './lessons';
import { list } from './list';
import { maintenance } from './maintenance';
import { map } from './map';
import { metrics } from './metrics';
import { migration } from './migration';
import { onboarding } from './onboarding';
import { overview } from './overview';
import { names } from './names';
import { network } from './network';
import { palette } from './palette';
import { placement } from './placement';
import { plans } from './plans';
import { poolPower } from './poolPower';
import { practice } from './practice';
import { poolRestore } from './poolRestore';
import { pools } from './pools';
import { portal } from './portal';
import { prometheus } from './prometheus';
import { recoveryReport } from './recoveryReport';
import { rehearsals } from './rehearsals';
import { restoreTests } from './restoreTests';
import { protection } from './protection';
import { replacement } from './replacement';
import { selfTest } from './selfTest';
import { replication } from './replication';
import { synchronousReplication } from './synchronousReplication';
import { schedule } from './schedule';
import { services } from './services';
import { notifications } from './notifications';
import { settings } from './settings';
import { snapshots } from './snapshots';
import { stacks } from './stacks';
import { start } from './start';
import { networkStorage } from './networkStorage';
import { storage } from './storage';
import { tasks } from './tasks';
import { updates } from './updates';
import { ups } from './ups';
import { users } from './users';
import { vmExport } from './vmExport';
import { vmImport } from './vmImport';
import { webConsole } from './webConsole';

/** The Simplified Chinese message catalogue. Chinese has one plural form, so each `_other` message must also fit a count of 1. */
export const zhCN: Catalogue = {
  ...app,
  ...map,
  ...overview,
  ...placement,
  ...start,
  ...instances,
  ...instancePage,
  ...hardware,
  ...diskMove,
  ...disks,
  ...schedule,
  ...snapshots,
  ...files,
  ...firewall,
  ...poolRestore,
  ...pools,
  ...vmExport,
  ...images,
  ...imageSources,
  ...list,
  ...lessons,
  ...hosts,
  ...hostPages,
  ...storage,
  ...networkStorage,
  ...network,
  ...names,
  ...poolPower,
  ...labs,
  ...install,
  ...clusterNetwork,
  ...ingress,
  ...migration,
  ...replication,
  ...synchronousReplication,
  ...ha,
  ...protection,
  ...replacement,
  ...onboarding,
  ...selfTest,
  ...apps,
  ...containers,
  ...elastic,
  ...maintenance,
  ...updates,
  ...ups,
  ...portal,
  ...webConsole,
  ...account,
  ...recoveryReport,
  ...restoreTests,
  ...rehearsals,
  ...services,
  ...stacks,
  ...notifications,
  ...settings,
  ...users,
  ...classes,
  ...backupFiles,
  ...backups,
  ...backupLocks,
  ...backupTargets,
  ...audit,
  ...health,
  ...metrics,
  ...prometheus,
  ...plans,
  ...activity,
  ...tasks,
  ...incidents,
  ...vmImport,
  ...practice,
  ...palette,
  ...errors,
};
