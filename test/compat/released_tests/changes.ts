/** How the previous release's tests are changed before they run. Empty both tables after each release. */
import type { Moves, Patch } from './rewrite.js';

/**
 * The outdated expectations. A patch may correct a result only if the release's result was wrong: a changed policy is
 * no corrected result. Any failure that no such patch explains is a bug in the current build.
 */
export const PATCHES: readonly Patch[] = [
  {
    file: 'clients/python/tests/system/django_app/test_django_relay.py',
    wrong_result:
      'A new queue got the finished rows of a deleted queue of its name, as if the cluster had been restored.',
    outdated: `    queue.delete()
`,
    replacement: `    queue.delete()
    admin.execute("update phxqueue.sources set incarnation = 'lost'")
`,
  },
  {
    file: 'clients/python/tests/system/django_app/test_django_relay.py',
    private_name: 'The relay confirms a batch with the SQL function record_results.',
    outdated: 'function == "confirm"',
    replacement: 'function == "record_results"',
  },
  {
    file: 'clients/python/tests/system/django_app/test_django_relay.py',
    private_name:
      'The row of the lease has the version of its holder, and the test stands in for a relay of this release.',
    outdated: '(holder, renewed_at) values (%s, now())',
    replacement: '(holder, renewed_at, version) values (%s, now(), 5)',
  },
  {
    file: 'test/system/postgres/claim_cases.ts',
    private_name: 'The relay passes the version of its schema to the SQL function hold_lease.',
    outdated: 'hold_lease(relay_id uuid) returns',
    replacement: 'hold_lease(relay_id uuid, schema_version integer) returns',
  },
  {
    file: 'test/system/postgres/connection_cases.ts',
    private_name: 'The relay reads a batch with the SQL function next_rows.',
    outdated: "database, 'next_batch')",
    replacement: "database, 'phxqueue.next_rows(')",
  },
];

/**
 * The private modules that have moved, for example:
 *
 *   'src/ts/common/timers.ts': 'src/ts/time/timers.ts',
 *   'clients/python/src/phxqueue/_http.py': 'clients/python/src/phxqueue/_net/http.py',
 */
export const MOVES: Moves = {};
