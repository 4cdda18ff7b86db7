// What the parts of the portal share.

import type { ComponentType } from 'react';

import type { Instance, PortalAction, UserRole } from '../../api/generated/contract';
import type { PortalClient } from '../../platform/portal';
import type { GuestViewProps } from '../../session/consoleServices';
import type { SettingsController } from '../../session/settings';

/** The portal lists only instances whose host has just answered. */
export const CONNECTED = { state: 'connected' } as const;

/** The console feature's components, which the app supplies. */
export interface GuestViews {
  readonly Console: ComponentType<GuestViewProps>;
  readonly GuestDisplay: ComponentType<GuestViewProps>;
}

export interface PortalServices {
  readonly client: PortalClient;
  readonly settings: SettingsController;
  readonly views: GuestViews;
}

/** What a button requests. Resizing asks for the size first. */
export type ButtonAction = Exclude<PortalAction, { kind: 'resize' }> | { readonly kind: 'resize' } | { readonly kind: 'delete' };

/** The open instance, and what the user can do with it. */
export interface InstanceControls {
  readonly instance: Instance;
  readonly role: UserRole;
  /** Why no action is possible at the moment. */
  readonly blocker: string | undefined;
  /** Performs an action, after a confirmation if it discards data. */
  readonly request: (action: ButtonAction) => void;
}
