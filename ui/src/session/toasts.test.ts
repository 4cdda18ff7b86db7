import { expect, it } from 'vitest';

import { toastStore } from './toasts';

it.each(['failover.recovered.said', 'failover.recovered.said.reached', 'failover.recovered.several'] as const)(
  'has %s take the place of the notice that foretold it, and of no other',
  (key) => {
    const toasts = toastStore();
    for (const one of ['failover.coming', 'failover.begun', key] as const) toasts.getState().show({ kind: 'said', message: { key: one } });
    expect(toasts.getState().toasts).toMatchObject([{ body: { message: { key: 'failover.begun' } } }, { body: { message: { key } } }]);
  },
);
