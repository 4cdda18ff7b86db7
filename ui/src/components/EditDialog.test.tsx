import { fireEvent, render, screen } from '@testing-library/react';
import { beforeEach, expect, it, vi } from 'vitest';

import { initI18n } from '../i18n';
import { EditDialog } from './EditDialog';

beforeEach(() => initI18n('en'));

/** Renders a form with each of the states in turn, and submits it. Returns its handler. */
function submitAfter(...states: { stored: unknown; isLoading?: boolean; readStored?: () => Promise<unknown> }[]) {
  const onSubmit = vi.fn<() => void>();
  const labels = { title: 'Edit', subtitle: '', closeLabel: 'Close', cancelLabel: 'Cancel', submit: { label: 'Save', disabledReason: undefined } };
  const { rerender } = render(null);
  for (const state of states) {
    rerender(
      <EditDialog {...labels} {...state} onClose={() => undefined} onSubmit={onSubmit}>
        <input />
      </EditDialog>,
    );
  }
  fireEvent.click(screen.getByText('Save'));
  return onSubmit;
}

it('saves while the settings equal those that first arrived', () => {
  expect(submitAfter({ stored: undefined, isLoading: true }, { stored: { a: [1], b: 2, c: null } }, { stored: { b: 2, a: [1] } })).toHaveBeenCalledOnce();
});

it.each([
  ['changed', { a: [1] }, { a: [1, 2] }],
  ['deleted', { a: 1 }, undefined],
  ['created', undefined, { a: 1 }],
])('refuses to save settings that were %s meanwhile', (_, before, after) => {
  expect(submitAfter({ stored: before }, { stored: after })).not.toHaveBeenCalled();
  expect(screen.getByText(/Nothing was saved/)).toBeVisible();
});

it('does not save if the settings cannot be read again', async () => {
  const onSubmit = submitAfter({ stored: 1, readStored: () => Promise.reject(new Error('offline')) });
  expect(await screen.findByText(/offline/i)).toBeVisible();
  expect(onSubmit).not.toHaveBeenCalled();
});
