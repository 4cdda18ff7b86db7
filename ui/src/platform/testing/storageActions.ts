// The storage that an action of the scripted platform adds.

import type { Storage, StorageAction } from '../../api/generated/contract';
import { buildCephStorage, buildStorage } from './scenes';

export function storageAddedBy(action: StorageAction): Storage | undefined {
  switch (action.kind) {
    case 'add':
      return buildStorage(action.name ?? 'disk', action.path);
    case 'mount_share': {
      const { name = 'share', protocol, server, share } = action.request;
      return { ...buildStorage(name, `/mnt/millpond/${name}`), kind: protocol, source: protocol === 'nfs' ? `${server}:${share}` : `//${server}/${share}` };
    }
    case 'attach_ceph':
      return buildCephStorage(action.request.pool);
    case 'replace_ceph_key':
    case 'remove':
      return undefined;
  }
}
