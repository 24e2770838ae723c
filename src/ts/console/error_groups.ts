/** Groups errors that differ in ids and numbers alone. */

/** A number with separators, such as an IP address, or a word. Splitting at it gives words at the odd positions. */
const WORD = /(\d+(?:[.,:]\d+)+\w*|[\w-]+)/;

/** Items with similar errors. */
export interface ErrorGroup<Item> {
  /** The error, with "…" for each part that differs. */
  readonly label: string;
  /** The longest part of the label that all errors contain. */
  readonly shared_text: string;
  readonly items: Item[];
}

/** Returns the groups, largest first. A word with a digit counts as an id or a number. */
export function groupByError<Item extends { readonly reason: string }>(all: readonly Item[]): ErrorGroup<Item>[] {
  const groups = new Map<string, { parts: (string | null)[]; items: Item[] }>();
  for (const item of all) {
    const parts = item.reason.split(WORD);
    const pattern = JSON.stringify(parts.map((part) => (/\d/.test(part) ? null : part)));
    const group = groups.get(pattern) ?? { parts, items: [] };
    group.parts = group.parts.map((part, at) => (part === parts[at] ? part : null));
    group.items.push(item);
    groups.set(pattern, group);
  }
  return [...groups.values()]
    .sort((one, other) => other.items.length - one.items.length)
    .map(({ parts, items }) => {
      const texts = [''];
      for (const part of parts) texts.push(part === null ? '' : texts.pop() + part);
      const shared_text = texts.reduce((longest, text) => (text.length > longest.length ? text : longest));
      return { label: texts.join('…'), shared_text, items };
    });
}
