/** Runs the examples on the pages of the Python client. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { POSTGRES } from '../../../harness/postgres.js';
import { HAS_PYTHON, PYTHON } from '../../../harness/python.js';
import { installedPool, ownPostgres, startRelay, untilRelayed } from '../../postgres/fixture.js';
import { all, newName, open } from '../../sdk/client/fixture.js';
import { scratchFolder } from '../../support/folders.js';
import { like } from '../../support/like.js';
import { Run } from '../../support/processes.js';
import { pythonBlocksOf } from '../guide/snippets.js';
import { runFirstProgram, start, url } from './python_setup.js';

const quickTest = HAS_PYTHON ? test.serial : test.serial.skip;
const [blocking = '', awaiting = '', sqlalchemy = '', example_test = '', ...other_examples] =
  pythonBlocksOf('docs/guide/python.md');

/** What the recipe for the outbox leaves out. */
const MODELS = `
import phxqueue, sqlalchemy
from sqlalchemy import orm, text
from sqlalchemy.orm import Session
engine = sqlalchemy.create_engine(sqlalchemy.make_url("DATABASE").set(drivername="postgresql+psycopg"))

class Order(orm.declarative_base()):
    __tablename__ = "orders"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    customer: orm.Mapped[str]

def commit_and_roll_back(recipe):
    exec(recipe)
    try:
        exec(recipe + "    raise LookupError")
    except LookupError:
        pass
`;

quickTest('the program of the README delivers a message', (t) => runFirstProgram(t));

quickTest('the examples of the guide bill an order, and deliver its email', async (t) => {
  t.deepEqual(other_examples, []);
  like(t, await start(t, blocking).succeeded(), { stdout: 'billed 3.50\n', stderr: '' });
  const run = start(t, awaiting);
  await Promise.all(['ada', 'user-0', 'user-1', 'user-2'].map((name) => run.prints(`sending to ${name}@example.com`)));
  t.is(run.stderr, '');
});

quickTest('the test in the guide passes', async (t) => {
  const cwd = scratchFolder(t);
  writeFileSync(join(cwd, 'test_emails.py'), example_test);
  t.regex((await new Run(PYTHON, ['-m', 'pytest', '--quiet'], { cwd }).succeeded()).stdout, /1 passed in/);
});

const outboxTest = POSTGRES === undefined ? test.serial.skip : quickTest;

outboxTest('the recipe for SQLAlchemy sends a message if its transaction commits', async (t) => {
  const [postgres, client] = [await ownPostgres(t, { fsync: 'off' }), await open(t, url)];
  const [pool, queue] = [await installedPool(t, postgres.url()), await client.createQueue(newName())];
  await pool.query('create table orders (id serial primary key, customer text)');
  const call = `commit_and_roll_back(${JSON.stringify(sqlalchemy.replace('orders', queue.name))})`;
  await start(t, MODELS.replace('DATABASE', postgres.url()) + call).succeeded();
  startRelay(t, pool, client);
  await untilRelayed(pool);
  const messages = await all(queue.peek({ key: 'c-42' }));
  t.deepEqual(
    messages.map(({ bytes }) => Buffer.from(bytes).toString()),
    ['{"id":1}'],
  );
  const stored = messages.map(({ body }) => body);
  t.deepEqual(stored, (await pool.query('select id from orders order by id')).rows);
});
