/** The folder that a replica keeps its log in. */

import { mkdir } from 'node:fs/promises';
import { resolve } from 'node:path';
import { configError } from '../../config/report.js';
import type { ReplicaConf } from '../../config/server/server_conf.js';
import { errorMessage } from '../../errors.js';

/** Makes the folder if it is missing; `section` of the .conf file names it. Throws PhxError CONFIG. */
export async function makeDataFolder(
  { data_dir, file }: Pick<ReplicaConf, 'data_dir' | 'file'>,
  section: string,
  onMade: (line: string) => void,
): Promise<void> {
  try {
    const made = await mkdir(data_dir, { recursive: true });
    if (made !== undefined) onMade(`made the data folder ${resolve(data_dir)}`);
  } catch (error) {
    const what = `${data_dir} cannot be made (${errorMessage(error)})`;
    throw configError({ file, key: `${section}.DataDirPath` }, what, 'name a folder that can be written to');
  }
}
