// The configuration of VitePress. ../site.mjs copies it beside the generator's packages, and writes site.json.
import { readFileSync } from 'node:fs';
import { slug } from 'github-slugger';

const { base, out, sidebar } = JSON.parse(readFileSync(new URL('./site.json', import.meta.url), 'utf8'));

export default {
  title: 'PhxQueue',
  description: 'A replicated queue for messages and background jobs',
  base,
  outDir: out,
  // The guides link to the console of the reader's own server.
  ignoreDeadLinks: 'localhostLinks',
  // The pages are written for GitHub, where `<Body>` and `{queue}` are text.
  markdown: { html: false, attrs: { disable: true }, anchor: { slugify: slug } },
  // The index of the search is one large file, which a browser loads on demand.
  vite: { build: { chunkSizeWarningLimit: 4_000 } },
  themeConfig: {
    nav: [{ text: 'Manual', link: '/docs/' }],
    sidebar,
    outline: [2, 3],
    search: { provider: 'local', options: { detailedView: true } },
  },
};
