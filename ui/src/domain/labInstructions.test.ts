import { expect, it } from 'vitest';

import { parseInstructions } from './labInstructions';

const paragraph = (text: string) => ({ kind: 'paragraph', text });

it('finds paragraphs, lists and code', () => {
  expect(parseInstructions('Do this:\n3. One\n   and more\n4) Two\n\n- <b>Note</b>\n```sh\nls\n\n1. pwd\n```\nDone')).toEqual([
    paragraph('Do this:'),
    { kind: 'steps', start: 3, items: [[paragraph('One\nand more')], [paragraph('Two')]] },
    { kind: 'bullets', start: 1, items: [[paragraph('<b>Note</b>')]] },
    { kind: 'code', text: 'ls\n\n1. pwd' },
    paragraph('Done'),
  ]);
});

it('keeps indented code and lists within their step', () => {
  const text = ['1. Run:', '', '   ```', '   if true; then', '     ls', '   fi', '   ```', '2. Note:', '   - one', '   - two', '', 'Done'].join('\r\n');
  const nested = { kind: 'bullets', start: 1, items: [[paragraph('one')], [paragraph('two')]] };

  expect(parseInstructions(text)).toEqual([
    {
      kind: 'steps',
      start: 1,
      items: [
        [paragraph('Run:'), { kind: 'code', text: 'if true; then\n  ls\nfi' }],
        [paragraph('Note:'), nested],
      ],
    },
    paragraph('Done'),
  ]);
});

it('stops nesting, whatever a file of the largest size has', () => {
  expect(JSON.stringify(parseInstructions('- '.repeat(48 * 1024))).match(/bullets/g)).toHaveLength(4);
});
