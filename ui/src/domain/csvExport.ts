// Writes CSV (RFC 4180) that spreadsheets open as data and never as formulas.

export type CsvCell = string | number | null;

/** Without it, Excel reads UTF-8 in the system's legacy encoding. */
const BYTE_ORDER_MARK = '\uFEFF';

/**
 * A position at which a spreadsheet may see a formula begin: a sign, in ASCII or a wide or small form, after anything
 * that is trimmed on import. Where the list separator is a semicolon or a tab, a cell also begins after one of those.
 */
const FORMULA_START = /(?<=^|[;\t\r\n])(?=[\s\p{Cc}\p{Cf}"]*[=+\-@＝＋－＠﹦﹢﹣﹫−])/gu;

/** Text that a spreadsheet would turn into a number, a date or a time, such as "007" or "3-4". */
const NUMBER_LIKE = /^\s*\p{Nd}[\p{Nd}\s.,:/%e+-]*$/iu;

/** Formats rows as CSV. Text is quoted and cannot start a formula; null is an empty cell. */
export function formatCsv(rows: readonly (readonly CsvCell[])[]): string {
  return BYTE_ORDER_MARK + rows.map((row) => `${row.map(formatCell).join(',')}\r\n`).join('');
}

function formatCell(cell: CsvCell): string {
  if (typeof cell !== 'string') return cell === null ? '' : String(cell);
  return `"${cell.replace(FORMULA_START, "'").replaceAll('"', '""')}"`;
}

/** Marks text that looks like a number, so that a spreadsheet keeps it as written. */
export function keepAsText(text: string): string {
  return NUMBER_LIKE.test(text) ? `'${text}` : text;
}

/** Formats a time in the browser's time zone, as the pages show it, and so that a spreadsheet reads it as a time. */
export function localTimeCell(time: string | null | undefined): CsvCell {
  if (time === null || time === undefined) return null;

  const date = new Date(time);
  const shifted = new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
  return shifted.toISOString().slice(0, 19).replace('T', ' ');
}
