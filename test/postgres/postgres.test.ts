/** The quick tests of the outbox, the relay and the inbox. They are one file, so that they share their two servers. */
import { sharedServer } from '../sdk/client/fixture.js';
import { inboxCases } from './inbox_cases.js';
import { outboxCases } from './outbox_cases.js';
import { relayCases } from './relay_cases.js';

const url = await sharedServer();
for (const declare of [outboxCases, relayCases, inboxCases]) declare(url);
