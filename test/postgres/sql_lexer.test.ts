/** How the inbox splits a text into statements. `statement_properties.ts` compares this with PostgreSQL. */
import test from 'ava';
import { effectOf } from '../../src/ts/postgres/legacy/nested_transactions.js';
import { splitStatements } from '../../src/ts/postgres/legacy/sql_lexer.js';

const textsOf = (text: string, standard_strings = true) =>
  splitStatements(text, standard_strings)?.map((statement) => statement.text);

const WHOLE_STATEMENTS = {
  'a string': "select 'a'';commit'",
  'a string that ends with a backslash': String.raw`select '\'`,
  'a string with escapes': String.raw`select e'\';commit'`,
  'a string with escapes that continues on another line': "select E'a' -- ;\n '\\';commit'",
  'a string after a name that ends with e': String.raw`select date'\'`,
  'a quoted name': 'select 1 as "a"";commit"',
  'a dollar quote': 'select $$;commit$$',
  'a dollar quote with a tag': 'select $é1$ $$;$é$; $é1$',
  'a name with dollar signs': 'select 1 as a$$',
  'a parameter': 'select $1',
  'a nested comment': 'select /* /* ; */ ; */ 1',
  'a comment that begins with a slash': 'select /*/ ; */ 1',
  'a line comment': "select 1 +-- ;'\r 1",
  'the actions of a rule': 'create rule r as on insert to t do (select 1; select 2)',
  'the body of a function':
    'CREATE OR REPLACE FUNCTION f() RETURNS int BEGIN ATOMIC select case when true then 1 end; select 1 as end; END',
  'an empty body': 'create procedure p() begin atomic end',
  'the columns begin and atomic': 'select begin atomic from t',
};

for (const [part, text] of Object.entries(WHOLE_STATEMENTS)) {
  test(`finds the end of a statement with ${part}`, (t) => t.deepEqual(textsOf(`${text};commit`), [text, 'commit']));
}

test('a backslash escapes a quote in an ordinary string if standard_conforming_strings is off', (t) => {
  t.deepEqual(textsOf(String.raw`select '\';', b'\';end`, false), [String.raw`select '\';', b'\'`, 'end']);
});

test('leaves out empty statements', (t) => t.deepEqual(textsOf(';; /* a */ ;end; -- b'), ['end']));

test('does not split a text that ends within a token', (t) => {
  for (const opening of ["'", '"', '$a$', '/* /* */', "E'\\'"]) t.is(textsOf(`commit; ${opening}`), undefined, opening);
});

test('recognises what a statement does to its transaction', (t) => {
  const effects = {
    '/* a */ Start Transaction read only': 'begin',
    'END/**/WORK AND NO CHAIN': 'commit',
    'abort transaction and chain': 'rollback',
    'rollback work to a': 'savepoint',
    "commit prepared 'a'": 'unsupported',
    'prepare transaction $$a$$': 'unsupported',
    'prepare transaction as select 1': 'none',
    'set local transaction read only': 'set_mode',
    '"commit"': 'none',
    'rollbac\u212a': 'none',
  };
  for (const [text, effect] of Object.entries(effects)) {
    t.deepEqual(splitStatements(text, true)?.map(effectOf), [effect], text);
  }
});
