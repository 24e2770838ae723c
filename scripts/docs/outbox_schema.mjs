// Copies the statement that installs the outbox into the Python package.
import { INSTALL_SQL } from '../../dist/src/ts/postgres/schema/install.js';

export function render() {
  const heading = '-- `npm run docs` generates this file from src/ts/postgres/schema/install.ts. Do not edit it.';
  return { 'clients/python/src/phxqueue/postgres/schema.sql': `${heading}\n${INSTALL_SQL}\n` };
}
