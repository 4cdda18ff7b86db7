import { render, screen } from '@testing-library/react';
import { expect, it, onTestFinished } from 'vitest';
import { create } from 'zustand';

import { onDemand } from './onDemand';

/** Takes longer than React works before it lets others have their turn. */
function slowly(text: string): string {
  const until = performance.now() + 6;
  while (performance.now() < until);
  return text;
}

function Row({ name }: { name: string }) {
  return <li>{slowly(name)}</li>;
}

it('a part is shown once it is read, though the pool changes faster than it can be drawn', async () => {
  const useChanges = create(() => ({ count: 0 }));
  const Top = () => <p>{useChanges(({ count }) => count)}</p>;
  const List = onDemand(() => Promise.resolve(({ rows }: { rows: string[] }) => rows.map((name) => <Row key={name} name={name} />)));
  render(
    <>
      <Top />
      <List rows={['web', 'mail', 'shop', 'wiki', 'dns']} />
    </>,
  );
  const timer = setInterval(() => useChanges.setState(({ count }) => ({ count: count + 1 })), 1);
  onTestFinished(() => clearInterval(timer));
  expect(await screen.findByText('dns')).toBeVisible();
});
