/** Collects the violations of a campaign, and the logs that explain them. */
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';

/** Matches programming mistakes at any level, and whatever Node.js itself prints. */
const MISTAKE_LINE = /"level":"fatal"|(?:Type|Range|Reference|Assertion)Error|RECONCILIATION|^[^{]/;
/** The errors that the manual gives for the faults of a campaign. */
const EXPECTED_ERROR =
  /MASTERSTAT|cannot refresh the API keys|disk is full|damaged record in the log|THE LOG WAS DAMAGED/;
/** The lines that prove that faults have reached the nodes. */
const EFFECTS = {
  'full disks noticed': /disk is full/,
  'logs repaired': /log repair:/,
  'logs quarantined': /THE LOG WAS DAMAGED/,
  'wrong clocks noticed': /clock differs/,
  'checkpoints transferred': /receiving checkpoint/,
};

/** The violations so far. */
export class Findings {
  readonly violations: string[] = [];
  /** The errors that nodes have logged, other than those that the manual gives for the faults. */
  readonly logged_errors: string[] = [];
  /** Counts the signs that the faults have taken effect. */
  readonly effects: Record<string, number> = {};
  /** Has the logs, the deliveries and the backups. A campaign that fails keeps it. */
  readonly folder: string;

  constructor(folder: string) {
    this.folder = folder;
  }

  /** Appends text to the file `NAME.log`. */
  save(name: string, text: string): void {
    appendFileSync(join(this.folder, `${name}.log`), `${text}\n`);
  }

  /** Adds a line to the timeline. */
  note(text: string): void {
    this.save('timeline', `${new Date().toISOString()} ${text}`);
  }

  /** Records a violation. */
  report(subject: string, problem: unknown): void {
    const text = `${subject}: ${typeof problem === 'string' ? problem : inspect(problem)}`;
    this.violations.push(text);
    this.note(`VIOLATION ${text}`);
  }

  /** Saves and checks the output of one run of a node. */
  readLog(name: string, lines: readonly string[]): void {
    this.save(name, lines.join('\n'));
    for (const line of lines) {
      if (MISTAKE_LINE.test(line)) this.report(name, line);
      else if (line.includes('"level":"error"') && !EXPECTED_ERROR.test(line)) this.logged_errors.push(line);
    }
    for (const [effect, pattern] of Object.entries(EFFECTS)) {
      this.effects[effect] = (this.effects[effect] ?? 0) + lines.filter((line) => pattern.test(line)).length;
    }
  }
}
