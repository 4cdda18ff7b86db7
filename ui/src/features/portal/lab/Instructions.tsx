import { parseInstructions, type TextBlock } from '../../../domain/labInstructions';
import styles from './Lab.module.css';

/** A lab's instructions. They are only ever text. */
export function Instructions({ text }: { text: string }) {
  return (
    <div className={styles.instructions}>
      <Blocks blocks={parseInstructions(text)} />
    </div>
  );
}

function Blocks({ blocks }: { blocks: readonly TextBlock[] }) {
  return blocks.map((block, index) => <Block key={index} block={block} />);
}

function Block({ block }: { block: TextBlock }) {
  if (!('items' in block)) {
    return block.kind === 'code' ? (
      <pre>{block.text}</pre>
    ) : (
      <p dir="auto">
        <InlineText text={block.text} />
      </p>
    );
  }

  const items = block.items.map((item, index) => (
    <li key={index} dir="auto">
      <Blocks blocks={item} />
    </li>
  ));
  return block.kind === 'steps' ? <ol start={block.start}>{items}</ol> : <ul>{items}</ul>;
}

/** Shows what is between backticks as code. */
export function InlineText({ text }: { text: string }) {
  return text.split(/`([^`]+)`/).map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part));
}
