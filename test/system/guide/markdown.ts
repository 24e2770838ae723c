/** Finds the headings and links of a Markdown page. */

const CODE_BLOCK = /^ *```.*?^ *```/gms;
const CODE_SPAN = /`[^`\n]*`/g;
/** Captures the target of an inline link or image, or of a link reference definition. */
const LINK = /\]\(([^)\s]+)[^)]*\)|^\[[^\]\n]+\]: +(\S+)/gm;
const URL_SCHEME = /^[a-z]+:/;

/** Returns the anchors of a page's headings, as GitHub generates them. */
export function anchorsOf(markdown: string): Set<string> {
  const anchors = new Set<string>();
  for (const [, heading = ''] of markdown.replace(CODE_BLOCK, '').matchAll(/^#{1,6} +(.+)$/gm)) {
    const text = heading.replace(/\]\([^)]*\)/g, '').trim();
    const slug = text
      .toLowerCase()
      .replace(/[^\p{L}\p{N}_ -]/gu, '')
      .replaceAll(' ', '-');
    let anchor = slug;
    for (let repeat = 1; anchors.has(anchor); repeat++) anchor = `${slug}-${repeat}`;
    anchors.add(anchor);
  }
  return anchors;
}

/** Returns a page without its code blocks and code spans. */
export function proseOf(markdown: string): string {
  return markdown.replace(CODE_BLOCK, '').replace(CODE_SPAN, '');
}

/** Returns the targets of a page's relative links, ignoring code. */
export function linksOf(markdown: string): string[] {
  return [...proseOf(markdown).matchAll(LINK)]
    .map(([, inline, reference]) => inline ?? reference ?? '')
    .filter((target) => !URL_SCHEME.test(target));
}
