// Derives the sidebar from the manual's table of contents, so that a new page needs no second entry.
import { replaceLinks, sitePath } from './pages.mjs';

const CONTENTS = 'docs/README.md';
/** The sections for the pages that the table of contents leaves out. */
const FOLDERS = { 'Deployment from files': /^docs\/from-files\//, Internals: /^docs\/internals\//, Project: /./ };

/** Returns the sections of the sidebar. `pages` has the Markdown of each page by its path. */
export function sidebarOf(pages) {
  const unlisted = new Set([...pages.keys()].filter((path) => path !== CONTENTS));
  const itemOf = (path) => ({ text: titleOf(pages.get(path)) ?? path, link: `/${sitePath(path)}` });
  const sectionOf = (text, paths) => ({
    text,
    collapsed: true,
    items: paths.filter((path) => unlisted.delete(path)).map(itemOf),
  });
  const [, ...parts] = pages.get(CONTENTS).split(/^(?=##)/m);
  const sections = parts.map((part) => sectionOf(titleOf(part), linksIn(part)));
  for (const [text, pattern] of Object.entries(FOLDERS)) {
    const paths = [...unlisted].filter((path) => pattern.test(path));
    sections.push(sectionOf(text, paths));
  }
  return sections.filter(({ items }) => items.length > 0);
}

function titleOf(markdown) {
  return /^#+ (.+)/m.exec(markdown)?.[1].replaceAll('`', '');
}

function linksIn(markdown) {
  const paths = [];
  replaceLinks(CONTENTS, markdown, (path) => paths.push(path));
  return paths;
}
