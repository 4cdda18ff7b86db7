// Renders a lesson's text from the parser's tree, which cannot contain HTML, links or images.

import type { Block, Inline } from '../../api/generated/practice';
import { formatQuantity } from '../../domain/lessonFigures';
import { useI18n } from '../../i18n/useI18n';
import styles from './LessonText.module.css';

/** A line must not break between a number and its unit. */
const SPACE_BEFORE_UNIT = /(?<=\d) (?=(?:[MGT]iB|kWh|W|m?s|min)\b)/g;

export function LessonText({ blocks }: { blocks: readonly Block[] }) {
  if (blocks.length === 0) return null;
  return (
    <div className={styles.text}>
      {blocks.map((block, index) => (
        <BlockText key={index} block={block} />
      ))}
    </div>
  );
}

function BlockText({ block }: { block: Block }) {
  switch (block.kind) {
    case 'paragraph':
    case 'heading':
      return (
        <p data-kind={block.kind}>
          <InlineText content={block.content} />
        </p>
      );
    case 'list': {
      const List = block.ordered ? 'ol' : 'ul';
      return (
        <List>
          {block.items.map((item, index) => (
            <li key={index}>
              <LessonText blocks={item} />
            </li>
          ))}
        </List>
      );
    }
    case 'quote':
      return (
        <blockquote>
          <LessonText blocks={block.blocks} />
        </blockquote>
      );
    case 'code':
      return <pre>{block.text}</pre>;
    case 'table':
      return (
        <table>
          <thead>
            <TableRow cells={block.header} Cell="th" />
          </thead>
          <tbody>
            {block.rows.map((cells, index) => (
              <TableRow key={index} cells={cells} Cell="td" />
            ))}
          </tbody>
        </table>
      );
  }
}

function TableRow({ cells, Cell }: { cells: readonly (readonly Inline[])[]; Cell: 'th' | 'td' }) {
  return (
    <tr>
      {cells.map((content, index) => (
        <Cell key={index}>
          <InlineText content={content} />
        </Cell>
      ))}
    </tr>
  );
}

export function InlineText({ content }: { content: readonly Inline[] }) {
  return content.map((inline, index) => <Span key={index} inline={inline} />);
}

function Span({ inline }: { inline: Inline }) {
  const { locale } = useI18n();
  switch (inline.kind) {
    case 'text':
      return inline.text.replace(SPACE_BEFORE_UNIT, '\u00A0');
    case 'code':
      return <code className={styles.code}>{inline.text}</code>;
    case 'strong':
    case 'emphasis': {
      const Element = inline.kind === 'strong' ? 'strong' : 'em';
      return (
        <Element>
          <InlineText content={inline.content} />
        </Element>
      );
    }
    case 'placeholder':
      return <var>{`{${inline.name}}`}</var>;
    case 'quantity':
      return <strong className={styles.quantity}>{formatQuantity(inline.value, inline.unit, locale)}</strong>;
  }
}
