/**
 * The previous release's suites, and their tests that are expected to fail. Update this file after each release.
 *
 * A failure belongs in `corrected` only if the release's result was wrong, and in `private_names` only if no program
 * could notice the change through public names. Any other failure is a bug in the current build.
 */
import type { Version } from '../release_build.js';
import type { Expected } from './verdict.js';

/** Some tests of the release. */
export interface Suite extends Expected {
  /** The folders of the tests, as they were in the release. */
  readonly folders: readonly string[];
}

/** The release whose tests run. It skips those that its own `npm test` skipped. */
export const PREVIOUS: Version = '0.5.0';

/** The tests of the TypeScript SDK. */
export const SDK: Suite = {
  folders: ['test/sdk'],
  passed_min: 810,
  corrected: {
    'test/sdk/client/working.test.ts: no worker of the client runs anything beside an isolated message':
      'a suspect with attempts to spare paused all queues of its client',
  },
  private_names: {},
};

/** The tests of `phxqueue/postgres`. */
export const INBOX: Suite = {
  folders: ['test/postgres'],
  passed_min: 160,
  corrected: {
    "test/postgres/postgres.test.ts: a handler's transaction commands keep their meaning, or fail the attempt":
      'a ROLLBACK in a finally block failed a handler that works in 0.4.0 and on a plain connection',
  },
  private_names: {},
};

/** The tests of the Python client and its Django app. */
export const PYTHON_CLIENT: Suite = {
  folders: ['clients/python/tests'],
  passed_min: 900,
  corrected: {
    'clients/python/tests/django_app/test_django_connections.py: test_a_transaction_that_a_handler_leaves_open_is_rolled_back[default]':
      'the handler succeeded although its writes were dropped',
    'clients/python/tests/django_app/test_django_connections.py: test_a_transaction_that_a_handler_leaves_open_is_rolled_back[persistent]':
      'the handler succeeded although its writes were dropped',
  },
  private_names: {
    'clients/python/tests/django_app/test_django_relay.py: test_a_row_that_has_no_form_in_utf_8_is_set_aside':
      'the file outbox.sql in the package',
    'clients/python/tests/test_workflow_order.py: test_no_task_gets_a_value_after_the_worker_has_given_up_its_handler':
      'message._lease.timer._on_timeout',
  },
};

/** The tests of the command `phxqueue`. */
export const CLI: Suite = {
  folders: ['test/cli/phxqueue'],
  passed_min: 78,
  corrected: {},
  private_names: {},
};
