import { render, screen } from '@testing-library/react';
import { expect, it, onTestFinished } from 'vitest';
import { create } from 'zustand';

import { onDemand } from './onDemand';

/** Takes longer than React works before it lets others have their turn. */
function Row({ number }: { number: number }) {
  const until = performance.now() + 6;
  while (performance.now() < until);
  return <li>row {number}</li>;
}

it('a part is shown once it is read, though the pool changes faster than it can be drawn', async () => {
  const useChanges = create(() => ({ count: 0 }));
  const Top = () => <p>{useChanges(({ count }) => count)} changes</p>;
  const List = onDemand(() => Promise.resolve(({ rows }: { rows: number[] }) => rows.map((number) => <Row key={number} number={number} />)));
  render(
    <>
      <Top />
      <List rows={[1, 2, 3, 4, 5]} />
    </>,
  );
  const timer = setInterval(() => useChanges.setState(({ count }) => ({ count: count + 1 })), 1);
  onTestFinished(() => clearInterval(timer));
  expect(await screen.findByText('row 5')).toBeVisible();
});
