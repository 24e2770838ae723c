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
  passed_min: 806,
  corrected: {
    'test/sdk/client/working.test.ts: no worker of the client runs anything beside an isolated message':
      'a suspect with attempts to spare paused all queues of its client',
    'test/sdk/client/async_schemas.test.ts: a batch with a schema fails as a whole for a time too far ahead':
      'it refused the valid messages of a batch, which 0.4.0 stored',
    'test/sdk/client/async_schemas.test.ts: a batch without a schema fails as a whole for a time too far ahead':
      'it refused the valid messages of a batch, which 0.4.0 stored',
    'test/sdk/client/results.test.ts: a client at which many callers wait renews their requests less often, and returns to short ones':
      'each waiting caller held a connection, without a limit',
    'test/sdk/workflows/contract.test.ts: a refused invoke makes a dead letter':
      'a queue that a deployment had yet to create cost all attempts at once',
  },
  private_names: {},
};

/** The tests of `phxqueue/postgres`. */
export const INBOX: Suite = {
  folders: ['test/postgres'],
  passed_min: 157,
  corrected: {
    "test/postgres/postgres.test.ts: a handler's transaction commands keep their meaning, or fail the attempt":
      'a ROLLBACK in a finally block failed a handler that works in 0.4.0 and on a plain connection',
    'test/postgres/postgres.test.ts: a workflow that a step sends again with copied headers has children of its own':
      'the inbox skipped the children of a message that had only copied the header of an outbox row',
    'test/postgres/postgres.test.ts: an outbox row that is sent again repeats no write of its children':
      'the same, because the test imitates the relay with a plain send',
  },
  private_names: {},
};

const WORKFLOW_FAILURES = 'clients/python/tests/test_workflow_failures.py';

/** The tests of the Python client and its Django app. */
export const PYTHON_CLIENT: Suite = {
  folders: ['clients/python/tests'],
  passed_min: 888,
  corrected: {
    'clients/python/tests/django_app/test_django_connections.py: test_a_transaction_that_a_handler_leaves_open_is_rolled_back[default]':
      'the handler succeeded although its writes were dropped',
    'clients/python/tests/django_app/test_django_connections.py: test_a_transaction_that_a_handler_leaves_open_is_rolled_back[persistent]':
      'the handler succeeded although its writes were dropped',
    'clients/python/tests/test_schemas.py: test_a_masked_secret_in_a_body_causes_one_warning[True]':
      'the worker got asterisks in place of the secret',
    'clients/python/tests/test_schemas.py: test_a_member_of_a_union_that_is_read_back_as_another_causes_a_warning':
      'a reversal arrived as a payout',
    'clients/python/tests/test_sending.py: test_a_time_too_far_ahead_fails_a_batch_before_anything_is_sent':
      'it refused the valid messages of a batch, which 0.4.0 stored',
    [`${WORKFLOW_FAILURES}: test_a_refused_invoke_makes_a_dead_letter_at_once_and_a_refused_spawn_is_retried[invoke-1]`]:
      'a queue that a deployment had yet to create cost all attempts at once',
  },
  private_names: {
    'clients/python/tests/test_schemas.py: test_a_step_records_a_value_that_does_not_match_its_schema':
      'Converter.to_jsonable',
    'clients/python/tests/test_schemas.py: test_an_iterator_with_an_invalid_element_is_refused_in_a_body_and_recorded_whole_by_a_step':
      'Converter.to_jsonable',
    [`${WORKFLOW_FAILURES}: test_a_default_that_would_be_read_back_as_another_value_is_not_recorded[SecretStr-default0]`]:
      'Converter.to_jsonable',
    [`${WORKFLOW_FAILURES}: test_a_default_that_would_be_read_back_as_another_value_is_not_recorded[int-none]`]:
      'Converter.to_jsonable',
    [`${WORKFLOW_FAILURES}: test_a_default_that_would_be_read_back_as_another_value_is_not_recorded[Annotated--1]`]:
      'Converter.to_jsonable',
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
