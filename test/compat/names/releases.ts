/** The releases, and the folders of their fixtures. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { CURRENT } from '../deployment.js';

/** The releases whose stored data must open, oldest first. */
export const RELEASES = ['0.1.0', '0.2.0', '0.3.0', '0.4.0', '0.5.0', '0.6.0', '0.7.0', '0.8.0', '1.0.0'] as const;

/** The version of a release. */
export type Release = (typeof RELEASES)[number];

/** A release and all later ones, or those through `last`. */
export function since(first: Release, last?: Release): Release[] {
  return RELEASES.slice(RELEASES.indexOf(first), last && RELEASES.indexOf(last) + 1);
}

/** The only release whose programs and nodes must work with this checkout. */
export const PREVIOUS = '0.8.0' satisfies Release;

/** The version of a checkout. */
export function versionOf(checkout: string): string {
  return JSON.parse(readFileSync(join(checkout, 'package.json'), 'utf8')).version;
}

/** The highest feature level of a release. Each release so far has added one. */
export function levelOfRelease(version: string): number {
  const level = (RELEASES as readonly string[]).indexOf(version) + 1;
  assert.ok(level > 0, `add ${version} to RELEASES in test/compat/names/releases.ts`);
  return level;
}

/** The folder of the files that a release wrote. */
export function fixtureFolder(version: string): string {
  return join(CURRENT, 'test', 'fixtures', `release_${version.replaceAll('.', '_')}`);
}

/** The folder that holds a release's names, with one file for each category. */
export function namesFolder(version: string): string {
  return join(fixtureFolder(version), 'names');
}

/** One category of the previous release's names. */
export function released(category: string): string[] {
  return JSON.parse(readFileSync(join(namesFolder(PREVIOUS), `${category}.json`), 'utf8'));
}

/** The file with the code blocks of a release's page, such as `docs/guide/go.md`. */
export function recordedPage(page: string, version: string = PREVIOUS): string {
  return join(fixtureFolder(version), 'guides', basename(page));
}
