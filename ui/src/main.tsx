import { mountSignIn } from './app/mountSignIn';
import { mountPools } from './app/poolSwitch';
import { connectPlatform } from './platform';

const access = await connectPlatform();
if ('failure' in access) await mountSignIn(access);
else if ('portalToken' in access) await (await import('./app/mountPortal')).mountPortal(access.portalToken);
else await mountPools(access);
