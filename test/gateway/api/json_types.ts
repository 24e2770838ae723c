/** Holds the clients' hand-written types of a message to the gateway's schemas. A difference fails the build. */
import type * as cli from '../../../src/ts/cli/phxqueue/messages.js';
import type * as browser from '../../../src/ts/console/api_types.js';
import type { Received } from '../../../src/ts/gateway/api/lease_routes.js';
import type { MessageJson } from '../../../src/ts/gateway/api/message_json.js';
import type { Page } from '../../../src/ts/gateway/api/message_routes.js';
import type { Queue } from '../../../src/ts/gateway/api/queue_json.js';
import type { Schedule } from '../../../src/ts/gateway/api/schedule_json.js';
import type { Static } from '../../../src/ts/gateway/api/schema.js';
import type { Store } from '../../../src/ts/gateway/api/store_routes.js';
import type { PushJson } from '../../../src/ts/gateway/push/push_routes.js';
import type * as sdk from '../../../src/ts/sdk/wire.js';

/** The names in a client's type that the server never sends. The server's type must also fit the client's. */
type UnknownFields<Client, Server extends Client> = Exclude<keyof Client, keyof Server>;
type None<Names extends never> = Names;
type Listed = Static<typeof Page>['messages'][number];

/** One entry for each hand-written type. */
export type Checks = [
  None<UnknownFields<sdk.MessageJson, MessageJson>>,
  None<UnknownFields<sdk.ReceivedJson, Static<typeof Received>>>,
  None<UnknownFields<cli.Message, MessageJson>>,
  None<UnknownFields<cli.Progress, Listed>>,
  None<UnknownFields<cli.MessagePage, Static<typeof Page>>>,
  None<UnknownFields<browser.Message, MessageJson>>,
  None<UnknownFields<browser.ListedMessage, Listed>>,
  None<UnknownFields<browser.MessagePage, Static<typeof Page>>>,
  None<UnknownFields<browser.Queue, Static<typeof Queue>>>,
  None<UnknownFields<browser.Schedule, Static<typeof Schedule>>>,
  None<UnknownFields<browser.Push, PushJson>>,
  None<UnknownFields<browser.ListedStore, Store>>,
];
