import type { ReactNode } from 'react';

import type { PlatformFeature } from '../domain/platformFeatures';
import { useSession } from '../session';

/** Renders its children only if the platform has the feature. */
export function IfSupported({ feature, children }: { feature: PlatformFeature; children: ReactNode }) {
  return useSession().supports(feature) ? children : null;
}
