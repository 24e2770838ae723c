// Checks the links to headings in the built site. VitePress checks that a page exists, but not its heading.
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

/** Lists each link whose page lacks its anchor, as `PAGE: LINK`. `base` is the path below which the site is served. */
export function deadAnchors(folder, base) {
  const names = readdirSync(folder, { recursive: true }).filter((name) => name.endsWith('.html'));
  const pages = new Map(
    names.map((name) => [base + name.replaceAll('\\', '/'), readFileSync(join(folder, name), 'utf8')]),
  );
  const dead = [];
  for (const [path, html] of pages) {
    for (const [, link] of html.matchAll(/<a [^>]*href="((?![a-z]+:)[^"]*#[^"]+)"/g)) {
      const { pathname, hash } = new URL(link, `file://${path}`);
      const target = pages.get(decodeURI(pathname).replace(/\/$/, '/index.html'));
      if (!target?.includes(` id="${decodeURIComponent(hash.slice(1))}"`)) dead.push(`${path}: ${link}`);
    }
  }
  return dead;
}
