/** The names in the schema that `phxqueue/postgres` installs, read from the text of its installation script. */
import type * as Postgres from '../../../src/ts/postgres.js';
import { importEntry } from './sdk.js';

const FUNCTION = /create (?:or replace )?function (\S+?)\((.*?)\)\s+returns\s+((?:setof )?\w+)/gs;
const TABLE = /create table (\S+) \(\n(.*?)\n\);/gs;
const VIEW = /create (?:or replace )?view (\S+) as\s+select (.*?)\nfrom /gs;

/** One name for each number of arguments that a function accepts, so that a new parameter needs a default. */
function callForms(name: string, list: string, result: string): string[] {
  const parameters = list.split(',').flatMap((each) => each.trim() || []);
  const required = parameters.filter((each) => !each.includes(' default ')).length;
  const typed = parameters.map((each) => each.replace(/ default .*/s, ''));
  return Array.from(
    { length: typed.length - required + 1 },
    (_, optional) => `function ${name}(${typed.slice(0, required + optional).join(', ')}): ${result}`,
  );
}

/** The functions with their parameters and results, and the columns of the tables and views. */
export async function sqlNames(build: string): Promise<string[]> {
  const { installSql } = (await importEntry<typeof Postgres>(build, 'phxqueue/postgres')).outbox;
  const columns = (statement: RegExp, column: RegExp): string[] =>
    [...installSql.matchAll(statement)].flatMap(([, table, body = '']) =>
      [...body.matchAll(column)].map(([, name]) => `column ${table}.${name}`),
    );
  return [
    ...[...installSql.matchAll(FUNCTION)].flatMap(([, name = '', list = '', type = '']) => callForms(name, list, type)),
    ...columns(TABLE, /^ {2}(?!primary key)(\w+ \w+)/gm),
    ...columns(VIEW, /(?:^| as )(\w+)(?=,|$)/g),
  ];
}
