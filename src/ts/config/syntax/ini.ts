/**
 * This folder parses the syntax of configuration files: encodings, INI, JSON, and numbers with units.
 *
 * This file reads an INI file against a schema. Release 0.1.0 parsed these files by the first-word rule: it skipped
 * indented lines and names in another letter case, and ended a value at the first space. A file that worked with that
 * release must keep working after an upgrade, so each file is parsed by both rules and the results are compared key by
 * key.
 */
import { type Field, MISSING, type Shape } from '../fields.js';
import { type ConfigLocation, type Reporter, SILENT_REPORTER } from '../report.js';
import { type IniLine, type IniText, parseIni } from './ini_syntax.js';

/** A key whose value differs from the one that release 0.1.0 took from the same file. */
export interface Change {
  readonly location: ConfigLocation;
  /** The text that release 0.1.0 read; undefined if it skipped the line. */
  readonly previous_text: string | undefined;
  /** The value that release 0.1.0 used, which is the default if it skipped the line. */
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

/** An INI file with its typed values, and the keys that release 0.1.0 parsed differently. */
export class IniFile<T> {
  readonly values: T;
  /** Whether release 0.1.0 found every required key, so that a server may have run with this file. */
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
      const value = this.#chooseText(setting);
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

  /** Whether the file sets `Section.Key` on a line that release 0.1.0 skipped. */
  wasSkipped(key: string): boolean {
    return this.has(key) && this.#settings.get(key)?.previous_text === undefined;
  }

  /** Removes and returns the change of `Section.Key`, if any. The caller handles it instead of `reportChanges`. */
  takeChange(key: string): Change | undefined {
    const change = this.#changes.get(key);
    this.#changes.delete(key);
    return change;
  }

  /** Warns about each key that release 0.1.0 parsed differently, except those that `takeChange` removed. */
  reportChanges(): void {
    for (const change of this.#changes.values()) this.reportChange(change);
    this.#changes.clear();
  }

  /** Warns that release 0.1.0 parsed a key differently, unless that release could not run with this file at all. */
  reportChange({ location, previous_text, previous, value }: Change): void {
    if (!this.worked_before) return;
    const before = previous_text === undefined ? 'skipped this line' : `read ${JSON.stringify(previous)}`;
    const fix = `write ${plainLine(location.key, value)}, which all releases read the same way`;
    this.#report.warning(location, `is read as ${JSON.stringify(value)}, but release 0.1.0 ${before}`, fix);
  }

  /** Finds the line that sets each key. A line that release 0.1.0 read wins over any line that it skipped. */
  #assignLines(lines: readonly IniLine[], sections: RawSections): void {
    const assigned = new Set(lines.filter((line) => this.#assignAsBefore(line)));
    for (const line of lines) {
      if (assigned.has(line) || line.value === '') continue;
      if (line.section === null) {
        this.#report.strictError(line.location, `${line.key} is not in any [Section]`, 'move it into its section');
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
        const fix = `remove one, ${other.line.location.key} counts`;
        this.#report.strictError(line.location, `${key} is given twice in [${section}]`, fix);
      }
    }
  }

  /** Assigns a line to the key that release 0.1.0 read it as. Returns false if the line is left unassigned. */
  #assignAsBefore(line: IniLine): boolean {
    if (line.first_word === null) return false;
    const { section, value } = line.first_word;
    const field = this.#fieldOf(section, line.key);
    if (field === undefined || this.has(`${section}.${line.key}`)) return false;
    if (section !== line.section) {
      if (!this.worked_before) return false;
      const problem = `${line.key} counts for [${section}], because release 0.1.0 skipped the indented [${line.section}]`;
      this.#report.strictError(line.location, problem, 'move the key into the intended section, and remove the indent');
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

  /** Returns the text to use for a key: the full value, or its first word if only that is valid. */
  #chooseText({ section, key, field, line, previous_text }: Setting): string | undefined {
    const location = { file: this.#file, key: `${section}.${key}` };
    const written = line.value === '' ? undefined : line.value;
    if (written !== previous_text) {
      const problem = previous_text === undefined ? 'is indented or spelled differently' : 'is not a single bare word';
      const fix = `write [${section}] and "${key} = value" plainly, in the first column`;
      this.#report.cppProblem?.(location, problem, fix);
    }
    const now = trial(field, written);
    const before = trial(field, previous_text);
    const was_valid = previous_text === undefined || before.error === undefined;
    if (now.error !== undefined && was_valid && this.worked_before) {
      const used = previous_text === undefined ? 'the line is skipped' : `${JSON.stringify(previous_text)} is used`;
      this.#report.strictError(location, `${now.error.problem}, so ${used}, as in release 0.1.0`, now.error.fix);
      return previous_text;
    }
    if (now.error === undefined && was_valid && now.value !== before.value) {
      this.#changes.set(location.key, { location, previous_text, previous: before.value, value: now.value });
    }
    return written;
  }

  /**
   * Drops a section that release 0.1.0 skipped, if it lacks a required key. Otherwise the missing key would stop a
   * server that ran with this file before.
   */
  #dropIfIncomplete(name: string, sections: RawSections): void {
    const field = Object.hasOwn(this.#shape, name) ? this.#shape[name] : undefined;
    if (field === undefined) return;
    const location = { file: this.#file, key: name };
    if (!trial(field, Object.fromEntries(sections.get(name) ?? [])).lacks_key) return;
    sections.delete(name);
    for (const key of this.#changes.keys()) if (key.startsWith(`${name}.`)) this.#changes.delete(key);
    const problem = 'lacks a required key and is skipped, as in release 0.1.0';
    this.#report.strictError(location, problem, 'complete or remove it');
  }
}

/** Describes, for an error message, how to write `Section.Key` so that every release reads the same value. */
export function plainLine(key: string, value: unknown): string {
  const [section, name] = key.split('.');
  return `"${name} = ${value}" under [${section}], both in the first column`;
}

/** Parses a present or absent value, and returns the first error instead of reporting it. */
function trial(field: Field<unknown>, raw: unknown) {
  const errors: { readonly problem: string; readonly fix: string }[] = [];
  const error: Reporter['error'] = (_, problem, fix) => void errors.push({ problem, fix });
  const at = { file: '', key: '', report: { ...SILENT_REPORTER, error } };
  const value = raw === undefined ? field.absent(at) : field.read(raw, at);
  return { value, error: errors[0], lacks_key: errors.some(({ problem }) => problem === MISSING) };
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
