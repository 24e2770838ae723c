/** Runs bin/phxqueue as a child process. */
import { Transport } from '../../../../src/ts/sdk/transport/transport.js';

/** Makes a group's next message a dead letter, as a failing worker would. */
export async function failNextMessage(url: string, queue: string, group: string): Promise<void> {
  const transport = new Transport(url);
  const path = `/v1/queues/${queue}`;
  const reply = await transport.request<{ messages: { receipt: string }[] }>('POST', `${path}/receive`, {
    body: { group },
  });
  const receipts = reply.messages.map(({ receipt }) => receipt);
  await transport.request('POST', `${path}/nack`, { body: { receipts, dead: true, reason: 'card declined' } });
  transport.close();
}
