import { mountDownloadFailure } from './app/mountApp';
import { mountSignIn } from './app/mountSignIn';
import { mountPools } from './app/poolSwitch';
import { connectPlatform } from './platform';
import { requestedLesson } from './session/lessonAddress';

const access = requestedLesson() === undefined ? await connectPlatform() : undefined;
if (access === undefined) await import('./app/mountLesson').then(({ mountLesson }) => mountLesson()).catch(mountDownloadFailure);
else if ('failure' in access) await mountSignIn(access);
else if ('portalToken' in access) await import('./app/mountPortal').then(({ mountPortal }) => mountPortal(access.portalToken), mountDownloadFailure);
else await mountPools(access);
