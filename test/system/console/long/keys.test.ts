/** Manages keys in Chromium, as a person and with a key. */
import { advanceClusterTime } from '../../../gateway/auth/cluster_time.js';
import { ADMIN } from '../../../gateway/auth/fixture.js';
import { startWithProvider } from '../../../gateway/sign_in/fixture.js';
import { apiAt, browserTest, HOUR_MS, Tab } from '../fixture.js';

browserTest('a person is warned before they revoke their own role, and then loses its rights', async (t) => {
  const { api, provider } = await startWithProvider(t, {}, { oidc_role: ['sre=first', 'staff=second'] });
  for (const name of ['first', 'second']) await api.newKey({ admin: '*' }, { name });
  const tab = await Tab.open(t, api.gateway.url, 'keys');
  await tab.signInAs(provider, 'ada');
  for (const [name, warning] of [
    ['first', 'You keep only the rights of your other roles.'],
    ['second', 'You will be signed out.'],
  ] as const) {
    await tab.press('Revoke', tab.row('Keys', `${name}Your role`));
    await tab.sees(`This is your own role. ${warning}`);
    await tab.submit('Revoke', { 'to confirm': name });
    await tab.page.getByRole('dialog').waitFor({ state: 'hidden' });
  }
  await tab.sees('You have revoked the key second');
  t.is(await tab.rows('Keys').count(), 0);
});

browserTest('the list of keys shows an expiry that happens while it is open', async (t) => {
  const { api } = await startWithProvider(t);
  await api.newKey({ send: '*' }, { name: 'brief', expires_at: new Date(Date.now() + HOUR_MS).toISOString() });
  const tab = await Tab.open(t, api.gateway.url, 'keys');
  await tab.signIn(ADMIN);
  await tab.row('Keys', /brief.*Active/).waitFor();
  await advanceClusterTime(api.gateway, 2 * HOUR_MS);
  await tab.row('Keys', /brief.*Expired/).waitFor();
  t.deepEqual(tab.problems, []);
});

browserTest('the secret of a new key does not open after signing out', async (t) => {
  const { api } = await startWithProvider(t);
  const tab = await Tab.open(t, api.gateway.url, 'keys');
  await tab.signIn(ADMIN);
  await tab.page.route(/v1\/keys$/, async (route) => {
    if (route.request().method() === 'POST') {
      await tab.press('Cancel');
      await tab.press('Sign out');
    }
    await route.continue();
  });
  await tab.press('New key');
  const reply = tab.page.waitForResponse((each) => each.status() === 201);
  await tab.submit('Create', { Name: 'late', Queues: '*' });
  await (await reply).finished();
  // An open dialog would keep this from reaching the form.
  await tab.signIn(ADMIN);
  await tab.row('Keys', 'late').waitFor();
  t.is(await tab.page.getByRole('dialog').count(), 0);
  t.is((await apiAt(api.gateway.url, ADMIN)('GET', 'keys')).keys.at(-1).name, 'late');
});
