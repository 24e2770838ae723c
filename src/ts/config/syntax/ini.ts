/**
 * Reads a .conf file against a schema. Earlier releases read these files by the first-word rule (see `IniText`), and a
 * file that they accepted must still work, so both readings are compared key by key.
 */
import { type Field, MISSING, type Shape } from '../fields.js';
import { type ConfigLocation, type Reporter, SILENT_REPORTER } from '../report.js';
import { type IniLine, type IniText, parseIni } from './ini_syntax.js';

/** A key whose value differs from the one that earlier releases took from the same file. */
export interface Change {
  readonly place: ConfigLocation;
  /** The text that earlier releases read; undefined if they skipped the line. */
  readonly previous_text: string | undefined;
  /** The value that earlier releases used, which is the default if they skipped the line. */
  readonly previous: unknown;
  readonly value: unknown;
}

/** The line that sets a key of the schema. */
interface Setting {
  readonly section: string;
  readonly key: string;
  readonly field: Field<unknown>;
  readonly line: IniLine;
  readonly previous_text: string | undefined;
}

/** Text values by section and key. */
type RawSections = Map<string, Map<string, string>>;

/** A .conf file with typed values, and the keys that earlier releases read differently. */
export class IniFile<T> {
  readonly values: T;
  /** Whether earlier releases found every required key, so that a server may have run with this file. */
  readonly worked_before: boolean;
  readonly #file: string;
  readonly #shape: Shape;
  readonly #report: Reporter;
  /** By `Section.Key`. */
  readonly #settings = new Map<string, Setting>();
  readonly #changes = new Map<string, Change>();

  /** `schema` is an object of objects: sections and their keys. */
  constructor(content: string, file: string, schema: Field<T>, report: Reporter) {
    this.#file = file;
    this.#shape = schema.shape ?? {};
    this.#report = report;
    const text = parseIni(content, file, report);
    const previous = firstWordSections(text);
    this.worked_before = !trial(schema, plainObject(previous)).lacks_key;
    const sections: RawSections = new Map(text.sections.map((name) => [spelling(name, this.#shape), new Map()]));
    this.#assignLines(text.lines, sections);
    for (const setting of this.#settings.values()) {
      const value = this.#settle(setting);
      if (value !== undefined) sections.get(setting.section)?.set(setting.key, value);
    }
    for (const name of [...sections.keys()]) {
      if (this.worked_before && !previous.has(name)) this.#dropIfIncomplete(name, sections);
    }
    this.values = schema.read(plainObject(sections), { file, key: '', report });
  }

  /** Whether the file sets `Section.Key`. */
  has(key: string): boolean {
    return this.#settings.has(key);
  }

  /** Whether the file sets `Section.Key` on a line that earlier releases skipped. */
  wasSkipped(key: string): boolean {
    return this.has(key) && this.#settings.get(key)?.previous_text === undefined;
  }

  /** Returns the change of `Section.Key`, if any. The caller decides on it, and `reportChanges` leaves it out. */
  takeChange(key: string): Change | undefined {
    const change = this.#changes.get(key);
    this.#changes.delete(key);
    return change;
  }

  /** Warns of the remaining keys that have changed their meaning. */
  reportChanges(): void {
    for (const change of this.#changes.values()) this.reportChange(change);
    this.#changes.clear();
  }

  /** Warns that a key has changed its meaning, unless the file never worked with the previous meaning. */
  reportChange({ place, previous_text, previous, value }: Change): void {
    if (!this.worked_before) return;
    const before = previous_text === undefined ? 'skipped this line' : `read ${JSON.stringify(previous)}`;
    const fix = `write ${plainLine(place.key, value)}, which every release reads alike`;
    this.#report.warning(place, `is read as ${JSON.stringify(value)}, but earlier releases ${before}`, fix);
  }

  /** Finds the line that sets each key. A line that earlier releases read wins over any that they skipped. */
  #assignLines(lines: readonly IniLine[], sections: RawSections): void {
    const assigned = new Set(lines.filter((line) => this.#assignAsBefore(line)));
    for (const line of lines) {
      if (assigned.has(line) || line.value === '') continue;
      if (line.section === null) {
        this.#report.strictError(line.place, `${line.key} stands before any [Section]`, 'move it into its section');
        continue;
      }
      const section = spelling(line.section, this.#shape);
      const key = spelling(line.key, this.#shape[section]?.shape ?? {});
      const field = this.#fieldOf(section, key);
      const other = this.#settings.get(`${section}.${key}`);
      // The schema reports unknown keys, with the nearest known one.
      if (field === undefined) sections.get(section)?.set(key, line.value);
      else if (other === undefined) this.#add({ section, key, field, line, previous_text: undefined });
      else {
        const fix = `remove one, ${other.line.place.key} counts`;
        this.#report.strictError(line.place, `${key} is given twice in [${section}]`, fix);
      }
    }
  }

  #assignAsBefore(line: IniLine): boolean {
    if (line.first_word === null) return false;
    const { section, value } = line.first_word;
    const field = this.#fieldOf(section, line.key);
    if (field === undefined || this.has(`${section}.${line.key}`)) return false;
    if (section !== line.section) {
      if (!this.worked_before) return false;
      const what = `${line.key} counts for [${section}], because earlier releases skipped the indented [${line.section}]`;
      this.#report.strictError(line.place, what, 'move the key into the section that is meant, and remove the indent');
    }
    this.#add({ section, key: line.key, field, line, previous_text: value });
    return true;
  }

  #add(setting: Setting): void {
    this.#settings.set(`${setting.section}.${setting.key}`, setting);
  }

  #fieldOf(section: string, key: string): Field<unknown> | undefined {
    const keys = Object.hasOwn(this.#shape, section) ? this.#shape[section]?.shape : undefined;
    return keys !== undefined && Object.hasOwn(keys, key) ? keys[key] : undefined;
  }

  /** Returns the text to use for a key: as written, or the previous reading if only that one is valid. */
  #settle({ section, key, field, line, previous_text }: Setting): string | undefined {
    const place = { file: this.#file, key: `${section}.${key}` };
    const written = line.value === '' ? undefined : line.value;
    if (written !== previous_text) {
      const what = previous_text === undefined ? 'is indented or spelled differently' : 'is not a single bare word';
      this.#report.cppProblem?.(place, what, `write [${section}] and "${key} = value" plainly, in the first column`);
    }
    const now = trial(field, written);
    const before = trial(field, previous_text);
    const was_valid = previous_text === undefined || before.error === undefined;
    if (now.error !== undefined && was_valid && this.worked_before) {
      const used = previous_text === undefined ? 'the line is skipped' : `${JSON.stringify(previous_text)} is used`;
      this.#report.strictError(place, `${now.error.what}, so ${used}, as in earlier releases`, now.error.fix);
      return previous_text;
    }
    if (now.error === undefined && was_valid && now.value !== before.value) {
      this.#changes.set(place.key, { place, previous_text, previous: before.value, value: now.value });
    }
    return written;
  }

  /** Leaves out a section that earlier releases skipped, if it lacks a required key. */
  #dropIfIncomplete(name: string, sections: RawSections): void {
    const field = Object.hasOwn(this.#shape, name) ? this.#shape[name] : undefined;
    if (field === undefined) return;
    const place = { file: this.#file, key: name };
    if (!trial(field, Object.fromEntries(sections.get(name) ?? [])).lacks_key) return;
    sections.delete(name);
    for (const key of this.#changes.keys()) if (key.startsWith(`${name}.`)) this.#changes.delete(key);
    this.#report.strictError(
      place,
      'lacks a required key and is skipped, as in earlier releases',
      'complete or remove it',
    );
  }
}

/** Describes the line that sets `Section.Key` for every release, for use in a message. */
export function plainLine(key: string, value: unknown): string {
  const [section, name] = key.split('.');
  return `"${name} = ${value}" under [${section}], both in the first column`;
}

/** Reads a value, or its absence, without reporting anything. */
function trial(field: Field<unknown>, raw: unknown) {
  const errors: { readonly what: string; readonly fix: string }[] = [];
  const error: Reporter['error'] = (_, what, fix) => void errors.push({ what, fix });
  const at = { file: '', key: '', report: { ...SILENT_REPORTER, error } };
  const value = raw === undefined ? field.absent(at) : field.read(raw, at);
  return { value, error: errors[0], lacks_key: errors.some(({ what }) => what === MISSING) };
}

function firstWordSections({ first_word_sections, lines }: IniText): RawSections {
  const sections: RawSections = new Map(first_word_sections.map((name) => [name, new Map()]));
  for (const { key, first_word } of lines) {
    if (first_word === null) continue;
    const keys = sections.get(first_word.section);
    if (keys?.has(key) === false) keys.set(key, first_word.value);
  }
  return sections;
}

/** The name as `shape` spells it, ignoring case; the name itself if it is unknown. */
function spelling(name: string, shape: Shape): string {
  return Object.keys(shape).find((known) => known.toLowerCase() === name.toLowerCase()) ?? name;
}

function plainObject(sections: RawSections): unknown {
  return Object.fromEntries([...sections].map(([name, keys]) => [name, Object.fromEntries(keys)]));
}
