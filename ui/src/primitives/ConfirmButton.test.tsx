import { render, screen } from '@testing-library/react';
import userEvent from '@testing-library/user-event';
import { expect, it, vi } from 'vitest';

import { ConfirmButton } from './ConfirmButton';

it('is confirmed by a click of its own or by the keyboard, and never by a double click', async () => {
  const user = userEvent.setup();
  const onConfirm = vi.fn<() => void>();
  render(<ConfirmButton label="Delete" confirmLabel="Really delete" description="Delete web" onConfirm={onConfirm} />);
  const button = screen.getByRole('button');

  await user.dblClick(button);
  expect(button).toHaveTextContent('Really delete');
  expect(onConfirm).not.toHaveBeenCalled();

  await user.click(button);
  expect(onConfirm).toHaveBeenCalledTimes(1);

  await user.keyboard('{Enter}{Enter}');
  expect(onConfirm).toHaveBeenCalledTimes(2);
});
