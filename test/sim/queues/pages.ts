import type { AdminClient, MessagePage } from '../../../src/ts/store_client/queues/admin/admin_client.js';

/** Lists all delayed messages of a group. With tiny limits, even a few take several pages. */
export async function listDelayed(admin: AdminClient, queue: string, group: string): Promise<MessagePage['messages']> {
  const messages: MessagePage['messages'] = [];
  let after = '';
  do {
    const page = await admin.listMessages(queue, { group, state: 'delayed', after });
    messages.push(...page.messages);
    after = page.next;
  } while (after !== '');
  return messages;
}
