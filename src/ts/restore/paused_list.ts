/** The file in which a restore lists the pushes and schedules that it has paused. No server reads it. */
import { join } from 'node:path';
import { writePrivateFile } from '../common/files/private_file.js';
import type { NameInQueue, PausedList } from '../store/host/backup/pause.js';

/** The name of the file in the new data folder. */
export const PAUSED_FILE = 'paused.json';
const FORMAT = 1;

/** Returns the path of the file in a data folder. */
export function pausedFileIn(data_dir: string): string {
  return join(data_dir, PAUSED_FILE);
}

/** Writes the list into a data folder. */
export function writePausedList(data_dir: string, list: PausedList): Promise<void> {
  return writePrivateFile(pausedFileIn(data_dir), `${JSON.stringify({ format: FORMAT, ...list }, null, 1)}\n`);
}

/** Parses the content of the file. Throws if it is something else. */
export function parsePausedList(text: string): PausedList {
  const { format, pushes, schedules } = Object(JSON.parse(text));
  if (format === FORMAT && areNames(pushes) && areNames(schedules)) return { pushes, schedules };
  throw new Error(`it is not the ${PAUSED_FILE} of a restore`);
}

function areNames(list: unknown): list is NameInQueue[] {
  return Array.isArray(list) && list.every((each) => typeof each?.queue === 'string' && typeof each.name === 'string');
}
