// Tests the Go parts of the `clients` benchmark. The peers download their modules, so only the soak tier runs them.
import test from 'ava';
import { OWN_CHECKOUT } from '../../../../bench/common/serve.js';
import { runSubprocess } from '../../../../bench/common/subprocess.js';
import { findProgram } from '../../../../bench/peers/broker.js';
import { HAS_GO } from '../../../../harness/go.js';
import { POSTGRES } from '../../../../harness/postgres.js';
import { IS_SOAK } from '../../../support/tiers.js';

const LOAD = '--engine portable --concurrency 10 --rounds 1 --warm-up 0.5 --seconds 1.5';
const CASES = [
  { part: 'go', base: 'sdk', can_run: true },
  { part: 'nats', base: 'go', can_run: IS_SOAK && findProgram('nats-server') !== undefined },
  { part: 'river', base: 'go', can_run: IS_SOAK && POSTGRES !== undefined },
];

for (const { part, base, can_run } of CASES) {
  (HAS_GO && can_run ? test.serial : test.serial.skip)(
    `compares the rate of ${part} with that of ${base}`,
    async (t) => {
      const rows = await runSubprocess(OWN_CHECKOUT, `clients --only ${base},${part} ${LOAD}`);
      const [base_rate = 0, rate = 0] = rows.map(({ items_per_s }) => Number(items_per_s));
      t.true(base_rate > 0 && rate > 0);
      t.true(Number(rows[1]?.client_cpu_s_per_million) > 0);
      t.is(rows[1]?.details?.[`of_${base}`], rate / base_rate);
    },
  );
}
