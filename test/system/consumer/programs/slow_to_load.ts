/**
 * A handler module whose first import never finishes. PHXQUEUE_TEST_MARKER must name a file that does not exist yet.
 */
import { existsSync, writeFileSync } from 'node:fs';

const marker = process.env['PHXQUEUE_TEST_MARKER'] ?? '';
if (!existsSync(marker)) {
  writeFileSync(marker, '');
  await new Promise(() => undefined);
}

export default async (): Promise<'OK'> => 'OK';
