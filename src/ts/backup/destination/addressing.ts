/** Reads whether a request names its bucket in the path or in the host name. The AWS SDK ignores that setting. */
import { readFile } from 'node:fs/promises';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { PhxError } from '../../errors.js';

const STYLES = ['auto', 'path', 'virtual'] as const;

/** The values that the AWS command line knows. `virtual` puts the bucket into the host name. */
export type AddressingStyle = (typeof STYLES)[number];

/** Resolves to the style in AWS_S3_ADDRESSING_STYLE, or else in the profile. Rejects with PhxError CONFIG. */
export async function readAddressingStyle(env = process.env): Promise<AddressingStyle> {
  const path = (env['AWS_CONFIG_FILE'] || '~/.aws/config').replace(/^~\/(.*)/, (_, rest) => join(homedir(), rest));
  const variable = env['AWS_S3_ADDRESSING_STYLE'];
  // The SDK too takes an unreadable file for an empty one.
  const given = variable || styleIn(await readFile(path, 'utf8').catch(() => ''), env['AWS_PROFILE'] || 'default');
  const style = STYLES.find((each) => each === given);
  if (style !== undefined) return style;
  const place = variable ? 'AWS_S3_ADDRESSING_STYLE' : `addressing_style in ${path}`;
  throw new PhxError('CONFIG', `${place} must be one of ${STYLES.join(', ')}`);
}

/**
 * The setting is an indented line below `s3 =`, and no other service has one of its name. The SDK's own loader of this
 * file is marked as internal.
 */
function styleIn(config: string, profile: string): string {
  let section: string | undefined;
  for (const line of config.split('\n')) {
    section = /^\s*\[(?:profile\s+)?["']?(.*?)["']?\]/.exec(line)?.[1] ?? section;
    const style = /^\s*addressing_style\s*=\s*(\S+)/.exec(line)?.[1];
    if (section === profile && style !== undefined) return style;
  }
  return 'auto';
}
