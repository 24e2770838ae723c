/** Collects the violations of a campaign, and the logs that explain them. */
import { appendFileSync, mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { inspect } from 'node:util';

/** The violations so far. */
export class Findings {
  readonly violations: string[] = [];
  /** Has the logs, the deliveries and the backups. A campaign that fails keeps it. */
  readonly folder: string = mkdtempSync(join(tmpdir(), 'phxqueue-campaign-'));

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
}
