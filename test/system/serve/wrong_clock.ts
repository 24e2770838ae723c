/** A preload for `phxqueue serve`. It shifts the wall clock by the milliseconds in a file beside the data folder. */
import { existsSync, readFileSync } from 'node:fs';

const file = `${process.argv[process.argv.indexOf('--data') + 1]}.clock`;
const readOffset = (): number => (existsSync(file) ? Number(readFileSync(file, 'utf8')) : 0);
const { now } = Date;
let offset_ms = readOffset();
Date.now = () => now() + offset_ms;
setInterval(() => {
  offset_ms = readOffset();
}, 100).unref();
