/** Reads and checks the objects of one series, for `backup verify` and `backup restore`. */
import { errorMessage, isCorruption, PhxError } from '../../errors.js';
import type { Manifest } from '../format.js';
import { BackupReader, type Progress, verifyBackup } from '../reader.js';
import { bytesOf, type MarkObject, type Series } from './listing.js';
import { LogEnds } from './log_ends.js';
import { decodeLogObject, type LogObject } from './log_object.js';
import { keyPrefixOf, type SeriesObject } from './names.js';
import { type Archive, DamagedObject, readObjects } from './objects.js';

/** Reads a series up to one of its marks. Its methods reject with DamagedObject, and like `readObjects`. */
export class SeriesReader {
  /** The last of the series' own marks whose values have been checked. */
  checked: MarkObject | null = null;
  /** The part of the stored bytes that is in `log` objects. */
  readonly log_fraction: number;
  readonly #archive: Archive;
  readonly #series: Series;
  readonly #log: readonly SeriesObject[];
  readonly #onRead: (object: SeriesObject) => void;

  constructor(archive: Archive, series: Series, through: MarkObject, onProgress?: (progress: Progress) => void) {
    this.#archive = archive;
    this.#series = series;
    this.#log = series.log.slice(0, through.number);
    const total_bytes = Math.max(1, bytesOf(series.base) + bytesOf(this.#log));
    this.log_fraction = bytesOf(this.#log) / total_bytes;
    let bytes = 0;
    this.#onRead = (object) => {
      bytes += object.bytes;
      onProgress?.({ bytes, fraction: bytes / total_bytes });
    };
  }

  /** Resolves to the base's table of contents, and reads little else. */
  async manifest(): Promise<Manifest> {
    const { base } = this.#series;
    const archive = this.#archive;
    async function* chunks(): AsyncGenerator<Uint8Array> {
      for (const part of base) for await (const [, contents] of readObjects(archive, [part])) yield contents;
    }
    const reader = new BackupReader(chunks());
    return reader
      .manifest()
      .catch((error: unknown) => this.blameBase(error))
      .finally(() => reader.close());
  }

  /** Yields the base, which is a backup file. Pass the errors of its reader to `blameBase`. */
  async *base(): AsyncGenerator<Uint8Array> {
    for await (const [object, contents] of readObjects(this.#archive, this.#series.base)) {
      yield contents;
      this.#onRead(object);
    }
  }

  /** Yields the `log` objects, and checks at each mark that their values continue the base. */
  log(base: Manifest): AsyncGenerator<LogObject> {
    return this.#readLog(new LogEnds(base), this.#log);
  }

  async *#readLog(ends: LogEnds, objects: readonly SeriesObject[]): AsyncGenerator<LogObject> {
    for await (const [object, contents] of readObjects(this.#archive, objects)) {
      const checked = checkLogObject(ends, object, contents);
      const { times, series } = object;
      if (times !== null && series === this.#series.name.id) this.checked = { ...object, times };
      yield checked;
      this.#onRead(object);
    }
  }

  /** Reads and checks the base, and then the values. */
  async verify(): Promise<void> {
    const { manifest } = await verifyBackup(this.base()).catch((error: unknown) => this.blameBase(error));
    for await (const _ of this.log(manifest));
  }

  /** Reads and checks only the values after the `log` object of a mark that is known to be intact. */
  async verifyAfter(number: number): Promise<void> {
    for (const object of [...this.#series.base, ...this.#log.slice(0, number)]) this.#onRead(object);
    for await (const [{ key }, contents] of readObjects(this.#archive, this.#log.slice(number - 1, number))) {
      const { mark } = decodeLogObject(contents);
      if (mark === null) throw new DamagedObject(key, 'has no mark, but a later series continues it');
      for await (const _ of this.#readLog(new LogEnds(mark), this.#log.slice(number)));
    }
  }

  /** Throws an error of a `BackupReader` as a DamagedObject, if it reports damage. */
  blameBase(error: unknown): never {
    if (!isCorruption(error) || error instanceof DamagedObject) throw error;
    const series = this.#series.base[0]?.series ?? this.#series.name.id;
    const key = keyPrefixOf({ series, kind: 'base', number: 0 }).replace(/\d+$/, '*');
    throw new DamagedObject(key, `is invalid: ${error.message}`);
  }
}

function checkLogObject(ends: LogEnds, { key, times }: SeriesObject, contents: Uint8Array): LogObject {
  try {
    const object = decodeLogObject(contents);
    if (object.mark?.began_ms !== times?.began_ms) throw new PhxError('LOG_CORRUPT', 'its name has another time');
    for (const page of object.pages) ends.append(page);
    if (object.mark !== null) ends.check(object.mark);
    return object;
  } catch (error) {
    if (!(error instanceof PhxError) || error.code === 'LOG_FORMAT') throw error;
    throw new DamagedObject(key, `is invalid: ${errorMessage(error)}`);
  }
}
