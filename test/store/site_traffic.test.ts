import test from 'ava';
import { sentBySite } from '../../src/ts/store/site_traffic.js';
import { TEST_REPLICAS } from './requests.js';

test('sums the sent bytes by the site of the receiving replica', (t) => {
  const stats = {
    sent_bytes_to: new Map([
      [2, 10],
      [3, 5],
    ]),
  };
  const sites = ['near', 'far', 'far'];
  const siteOf = ({ id }: { id: number }): string => sites[id - 1] ?? '';
  t.deepEqual([...sentBySite(stats, TEST_REPLICAS, { siteOf })], [['far', 15]]);
  t.deepEqual(
    [...sentBySite(stats, TEST_REPLICAS, { siteOf: ({ id }) => (id === 2 ? '' : 'far') })],
    [
      ['none', 10],
      ['far', 5],
    ],
  );
});
