// What a console or a display needs from its surroundings. Both the app and the portal provide it.

import { createContext, useContext } from 'react';

import type { ConnectionState, Instance } from '../api/generated/contract';
import type { Platform } from '../platform';
import type { SettingsStore } from './settings';

/** The instance that a console or a display shows, and its host. */
export interface GuestViewProps {
  readonly host: { readonly id: string; readonly link: Pick<ConnectionState, 'state'> };
  readonly instance: Instance;
}

/** A request to focus the console, which stays pending until the console has loaded. */
export interface FocusRequest {
  readonly subscribe: (onChange: () => void) => () => void;
  readonly isPending: () => boolean;
  readonly clear: () => void;
}

export interface ConsoleServices {
  readonly platform: Pick<Platform, 'openStream' | 'setFullscreen'>;
  readonly settings: SettingsStore;
  /** `null` restores the default size. */
  readonly setFontSize: (px: number | null) => void;
  readonly focusRequest: FocusRequest;
}

export const ConsoleServicesContext = createContext<ConsoleServices | undefined>(undefined);

export function useConsoleServices(): ConsoleServices {
  const services = useContext(ConsoleServicesContext);
  if (!services) throw new Error('useConsoleServices must be used within a ConsoleServicesContext');
  return services;
}
