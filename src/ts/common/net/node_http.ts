import { createRequire } from 'node:module';

/**
 * The module `node:http`, for servers. An `import` would read all its exports, and from Node.js 22 on, reading
 * `WebSocket` loads Node's own copy of undici, which costs each process several MiB.
 */
export const node_http: typeof import('node:http') = createRequire(import.meta.url)('node:http');
