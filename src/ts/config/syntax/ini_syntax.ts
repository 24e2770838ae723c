/** Splits a .conf file into section headers and `Key = value` lines. */
import { cutToLength } from '../../common/text/error_text.js';
import type { ConfigLocation, Reporter } from '../report.js';

/** A `Key = value` line. */
export interface IniLine {
  readonly location: ConfigLocation;
  /** The line's section, as spelled in the file; null before the first header. */
  readonly section: string | null;
  readonly key: string;
  /** The rest of the line, without a comment and without enclosing quotes. */
  readonly value: string;
  /** How the first-word rule (see `IniText`) reads the line; null if that rule skips it. */
  readonly first_word: { readonly section: string; readonly value: string } | null;
}

/**
 * An INI file, parsed both by the current rules and by the first-word rule of the C++ original and release 0.1.0. Under
 * that rule, headers and keys start in the first column, names are case-sensitive, and a value ends at the first space.
 * Both results are needed, because a file that worked with release 0.1.0 must keep working after an upgrade.
 */
export interface IniText {
  readonly sections: readonly string[];
  readonly first_word_sections: readonly string[];
  readonly lines: readonly IniLine[];
}

const COMMENT_LINE = /^\s*(?:[#;]|\/\/|$)/;
const TRAILING_COMMENT = /(?:;|(?:^|\s)#|\s\/\/).*$/;
const QUOTED = /^(?:"([^"]*)"|'([^']*)'|[“„]([^“”]*)[“”]|‘([^’]*)’)\s*(?:(?:[#;]|\/\/).*)?$/;

/** Parses the text of a .conf file, and reports every line that is not a header, a key or a comment. */
export function parseIni(content: string, file: string, report: Reporter): IniText {
  const sections: string[] = [];
  const first_word_sections: string[] = [];
  const lines: IniLine[] = [];
  const rows = content.replace(/^\uFEFF/, '').split(/\r\n|\n|\r/);
  for (const [i, row] of rows.entries()) {
    if (COMMENT_LINE.test(row)) continue;
    const location: ConfigLocation = { file, key: `line ${i + 1}` };
    const [, section, rest = ''] = /^\s*\[([^\]]*)\](.*)/.exec(row) ?? [];
    if (section !== undefined) {
      sections.push(section.trim());
      if (row.startsWith('[')) first_word_sections.push(section.trim());
      if (!COMMENT_LINE.test(rest)) report.strictError(location, notRead(rest.trim()), 'put it on a line of its own');
      continue;
    }
    const [, key, written] = /^\s*([^\s=:]+)\s*[=:](.*)/s.exec(row) ?? [];
    if (key === undefined || written === undefined) {
      report.strictError(location, notRead(row), 'write "Key = value", or # for a comment');
      continue;
    }
    const word = /^[^\s=:]+[ \t]*=[ \t]*(\S+)/.exec(row)?.[1];
    const word_section = first_word_sections.at(-1);
    const first_word = word === undefined || word_section === undefined ? null : { section: word_section, value: word };
    lines.push({ location, section: sections.at(-1) ?? null, key, value: valueIn(written.trim()), first_word });
  }
  return { sections, first_word_sections, lines };
}

function valueIn(written: string): string {
  const quoted = QUOTED.exec(written);
  return quoted === null ? written.replace(TRAILING_COMMENT, '').trim() : quoted.slice(1).join('');
}

function notRead(text: string): string {
  return `${JSON.stringify(cutToLength(text, 60))} is not read`;
}
