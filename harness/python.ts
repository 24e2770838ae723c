/** The virtual environment that `node scripts/python.mjs` creates. It has the Python client and its dependencies. */
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const VENV = fileURLToPath(new URL('../../.venv', import.meta.url));

/** The path of the interpreter. */
export const PYTHON = `${VENV}/${process.platform === 'win32' ? 'Scripts/python.exe' : 'bin/python'}`;

/** Whether the virtual environment is complete. `npm run test:python` creates it if the machine has Python. */
export const HAS_PYTHON = existsSync(`${VENV}/installed`);
