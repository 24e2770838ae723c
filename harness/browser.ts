/** Starts the machine's own Chromium without a window, for the console's tests and its screenshot. */
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import type { Browser } from 'playwright-core';

/** The path of `chromium` on PATH, or undefined if it is not installed. */
export const CHROMIUM: string | undefined = (process.env['PATH'] ?? '')
  .split(delimiter)
  .map((folder) => join(folder, 'chromium'))
  .find((path) => existsSync(path));

/** This list replaces Playwright's own. */
const DISABLED_FEATURES = [
  // Each window would load these in further processes, which takes longer than loading the console.
  ...['WebUIOmniboxPopup', 'WebUIOmniboxAimPopup', 'SpareRendererForSitePerProcess'],
  // These contact other hosts.
  ...['AimEnabled', 'LensOverlay', 'MediaRouter', 'NetworkTimeServiceQuerying', 'OptimizationHints'],
  ...['PreconnectToSearch', 'HttpsUpgrades', 'HttpsFirstBalancedModeAutoEnable'],
  // Playwright disables these to control pages reliably.
  ...['AvoidCorsURLLoaderRestartOnRedirect', 'AvoidUnnecessaryBeforeUnloadCheckSync', 'DestroyProfileOnBrowserClose'],
  ...['PaintHolding', 'ThirdPartyStoragePartitioning'],
];

/** These flags keep Chromium from contacting any host by itself. */
const FLAGS = [
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  '--no-first-run',
  '--disable-quic',
  '--disable-gpu',
  `--disable-features=${DISABLED_FEATURES}`,
];

/** Starts Chromium with an empty profile. */
export async function launchBrowser(): Promise<Browser> {
  if (CHROMIUM === undefined)
    throw new Error('chromium is not on PATH: install it, such as with "apt-get install chromium"');
  const { chromium } = await import('playwright-core');
  return chromium.launch({ executablePath: CHROMIUM, args: FLAGS });
}
