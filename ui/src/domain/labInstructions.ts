// Reads the little of Markdown that a lab's instructions can have.

export type TextBlock =
  | { readonly kind: 'paragraph' | 'code'; readonly text: string }
  | { readonly kind: 'steps' | 'bullets'; readonly start: number; readonly items: TextBlock[][] };

const LIST_ITEM = /^\s*(?:(\d{1,3})[.)]|[-*]) +/;
const FENCE = /^\s*```/;
/** Deeper list markers stay text. */
const LIST_DEPTH_MAX = 4;

const isBlank = (line: string) => line.trim() === '';
const isProse = (line: string) => !isBlank(line) && !FENCE.test(line) && !LIST_ITEM.test(line);
const indentOf = (line: string) => line.length - line.trimStart().length;

/** Splits instructions into paragraphs, lists and code between lines of three backticks. Nothing else is markup. */
export function parseInstructions(text: string): TextBlock[] {
  return parseBlocks(text.split(/\r?\n/), 0);
}

function parseBlocks(lines: readonly string[], depth: number): TextBlock[] {
  const blocks: TextBlock[] = [];
  let position = 0;

  /** Consumes the lines that continue a block. */
  const takeWhile = (continues: (line: string, previous: string) => boolean) => {
    const start = position;
    while (position < lines.length && continues(lines[position] ?? '', lines[position - 1] ?? '')) position += 1;
    return lines.slice(start, position);
  };

  while (position < lines.length) {
    const first = lines[position++] ?? '';
    const marker = depth < LIST_DEPTH_MAX ? LIST_ITEM.exec(first) : null;

    if (FENCE.test(first)) {
      const code = takeWhile((line) => !FENCE.test(line)).map((line) => line.slice(Math.min(indentOf(first), indentOf(line))));
      blocks.push({ kind: 'code', text: code.join('\n') });
      position += 1;
    } else if (marker) {
      // An item has whatever is indented below it, and a sentence that goes on without indentation.
      const rest = takeWhile((line, previous) => isBlank(line) || indentOf(line) > indentOf(first) || (isProse(line) && !isBlank(previous)));
      appendItem(blocks, marker[1], parseBlocks([first.slice(marker[0].length), ...rest], depth + 1));
    } else if (!isBlank(first)) {
      blocks.push({ kind: 'paragraph', text: [first, ...takeWhile(isProse)].map((line) => line.trim()).join('\n') });
    }
  }
  return blocks;
}

function appendItem(blocks: TextBlock[], number: string | undefined, item: TextBlock[]): void {
  const kind = number === undefined ? 'bullets' : 'steps';
  const last = blocks.at(-1);

  if (last?.kind === kind) last.items.push(item);
  else blocks.push({ kind, start: Number(number ?? 1), items: [item] });
}
